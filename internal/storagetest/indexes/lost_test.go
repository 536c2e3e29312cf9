package indexes_test

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storage/mapped"
	"github.com/shardfeed/shardfeed/internal/storagetest"
	"github.com/shardfeed/shardfeed/internal/testsupport/long"
	"github.com/shardfeed/shardfeed/internal/testsupport/needs"
	"github.com/shardfeed/shardfeed/internal/testsupport/testserver"
)

// readRowsAllowingMissing returns each row of table as text. A row whose file is missing is returned as "lost:
// <file>, <n> rows".
func readRowsAllowingMissing(t *testing.T, table *storage.Table) (rows []string) {
	t.Helper()
	for row := range table.Len() {
		b, err := table.Read(t.Context(), batch.Step{Samples: []int{row}})
		if lost, ok := errors.AsType[*storage.LostError](err); ok && lost.First <= row && row < lost.End && lost.Table == table {
			rows = append(rows, fmt.Sprintf("lost: %s, %d rows", filepath.Base(lost.File), lost.End-lost.First))
			continue
		}
		if err != nil {
			t.Fatalf("row %d: %v", row, err)
		}
		text := fmt.Sprint(b.Samples)
		for i := range table.Columns() {
			text += fmt.Sprintf(" %.40x", b.Layout.At(b.Slab, i).Data)
		}
		rows = append(rows, text)
		b.Release()
	}
	return rows
}

// expectedRowsWithoutFile returns the result that readRowsAllowingMissing should have after the named file is
// deleted.
func expectedRowsWithoutFile(t *testing.T, table *storage.Table, name string) []string {
	t.Helper()
	rows := readRowsAllowingMissing(t, table)
	var numbers []int
	for row := range rows {
		if strings.Contains(table.File(row), "/"+name) {
			numbers = append(numbers, row)
		}
	}
	if len(numbers) == 0 || len(numbers) == len(rows) {
		t.Fatalf("%s has %d of %d rows", name, len(numbers), len(rows))
	}
	for _, row := range numbers {
		rows[row] = fmt.Sprintf("lost: %s, %d rows", name, len(numbers))
	}
	return rows
}

func removeFile(t *testing.T, name string) {
	t.Helper()
	if err := os.Remove(name); err != nil {
		t.Fatal(err)
	}
}

func TestMissingIndexedFileAffectsOnlyItsRows(t *testing.T) {
	testdata := func(name string) string {
		content, err := os.ReadFile(filepath.Join("../../storage/format/testdata", name))
		if err != nil {
			t.Fatal(err)
		}
		return string(content)
	}
	twice := func(endings ...string) map[string]string {
		files := map[string]string{}
		for _, name := range endings {
			files["a"+filepath.Ext(name)], files["b"+filepath.Ext(name)] = testdata(name), testdata(name)
		}
		return files
	}
	folder := func(dir string) map[string]string {
		files := map[string]string{}
		entries, _ := os.ReadDir(filepath.Join("../../storage/format/testdata", dir))
		for _, e := range entries {
			files[e.Name()] = testdata(filepath.Join(dir, e.Name()))
		}
		return files
	}
	isSelected := long.OneIn(t, 3)
	for _, c := range []struct {
		files map[string]string
		lost  string
		opts  storage.Options
	}{
		{files: storagetest.NumberedFiles(t, ".parquet", 3), lost: "00.parquet"},
		{files: storagetest.NumberedFiles(t, ".jsonl", 3), lost: "02.jsonl", opts: storage.Options{Fill: map[string]float64{"*": 0.5}}},
		{files: map[string]string{"a.csv": "x\n1\n2\n", "b.csv": "x\n3\n"}, lost: "a.csv"},
		{files: twice("table.feather"), lost: "a.feather", opts: storage.Options{Columns: []string{"int32"}}},
		{files: twice("webdataset/train-0.tar"), lost: "a.tar"},
		{files: twice("tokens/gpt2.bin"), lost: "a.bin", opts: storage.Options{Tokens: 16}},
		{files: twice("tokens/megatron.bin", "tokens/megatron.idx"), lost: "a.bin", opts: storage.Options{Tokens: 4}},
		{files: folder("npy"), lost: "x_0.npy"},
		{files: folder("mds/zstd"), lost: "shard.00000.mds.zstd"},
	} {
		if !isSelected() {
			continue
		}
		t.Run(c.lost, func(t *testing.T) {
			root := t.TempDir()
			dir := storagetest.WriteFiles(t, filepath.Join(root, "data"), c.files)
			server := testserver.Dir(t, root)
			local := storagetest.WriteIndex(t, dir, dir+".index", c.opts)
			warm := storagetest.QuietOptions(t, c.opts)
			before := storagetest.MustOpen(t, local, warm)
			whole, want := readRowsAllowingMissing(t, before), expectedRowsWithoutFile(t, before, c.lost)
			before.Close()
			// without CopyFiles, a memory-mapped token file would stay readable after its deletion
			opened := storagetest.MustOpen(t, local, storagetest.QuietOptions(t, storage.Options{Columns: c.opts.Columns, CopyFiles: true}))
			removeFile(t, filepath.Join(dir, c.lost))
			for name, table := range map[string]*storage.Table{
				"opened before": opened,
				"local":         storagetest.MustOpen(t, local, storagetest.QuietOptions(t, c.opts)),
				"uploaded":      storagetest.MustOpen(t, server.URL+"/data.index", storagetest.QuietOptions(t, c.opts)),
			} {
				if got := readRowsAllowingMissing(t, table); !slices.Equal(got, want) {
					t.Errorf("%s: the rows are\n%q, want\n%q", name, got, want)
				}
			}
			// A warm cache still returns the deleted file's rows, unless it stores only references into that file.
			if got := readRowsAllowingMissing(t, storagetest.MustOpen(t, local, warm)); !slices.Equal(got, want) && !slices.Equal(got, whole) {
				t.Errorf("with a warm cache, the rows are\n%q, want\n%q", got, want)
			}
		})
	}
}

// A directory with a missing shard can be opened if Options.SkipBad is at least the shard's row count. Reading the
// missing rows returns a LostError, and all other rows keep their indexes.
func TestSkipBadToleratesMissingShard(t *testing.T) {
	root := t.TempDir()
	bucket := new(testserver.Bucket)
	server := testserver.StartS3(t, bucket)
	for _, part := range []string{"a", "b"} {
		if err := os.CopyFS(filepath.Join(root, part), os.DirFS(storagetest.NewRaggedTable(20).Write(t, 7, 3))); err != nil {
			t.Fatal(err)
		}
		for _, name := range storagetest.MustGlob(t, root, part, "*") {
			content, err := os.ReadFile(name)
			if err != nil {
				t.Fatal(err)
			}
			bucket.Put(part+"/"+filepath.Base(name), content)
		}
	}
	const lost = "part-00000.arrow"
	prefix := "s3://" + bucket.Name + "/"
	paths := []string{root, filepath.Join(root, "b"), prefix, prefix + "b/", server.URL + "/" + bucket.Name + "/b/index.json"}
	before, want := map[string]*storage.Table{}, map[string][]string{}
	for _, path := range paths {
		before[path] = storagetest.MustOpen(t, path, storagetest.QuietOptions(t, storage.Options{}))
		rows := readRowsAllowingMissing(t, before[path])
		for row := len(rows) - 20; row < len(rows)-13; row++ {
			rows[row] = "lost: " + lost + ", 7 rows"
		}
		want[path] = rows
		before[path].Close()
	}
	removeFile(t, filepath.Join(root, "b", lost))
	bucket.Delete("b/" + lost)
	for _, path := range paths {
		if _, err := storage.Open(path, storagetest.QuietOptions(t, storage.Options{SkipBad: 6})); err == nil || !strings.Contains(err.Error(), "Options.SkipBad to 7 or more") {
			t.Errorf("%s, with a low limit: %v", path, err)
		}
		for _, snapshot := range [][]byte{nil, before[path].Snapshot()} {
			table := storagetest.MustOpen(t, path, storagetest.QuietOptions(t, storage.Options{SkipBad: 7, Snapshot: snapshot}))
			if got := readRowsAllowingMissing(t, table); !slices.Equal(got, want[path]) || !slices.Equal(table.Units(), before[path].Units()) {
				t.Errorf("%s: the units are %v, and the rows\n%q, want\n%q", path, table.Units(), got, want[path])
			}
			storagetest.MustOpen(t, path, storagetest.QuietOptions(t, storage.Options{SkipBad: 7, Snapshot: table.Snapshot()})).Close()
			table.Close()
		}
	}

	// Opening with a snapshot still fails if a whole shard directory is missing.
	if err := os.RemoveAll(filepath.Join(root, "a")); err != nil {
		t.Fatal(err)
	}
	if _, err := storage.Open(root, storagetest.QuietOptions(t, storage.Options{SkipBad: 100, Snapshot: before[root].Snapshot()})); err == nil || !strings.Contains(err.Error(), "is missing files") {
		t.Errorf("without a folder: %v", err)
	}
}

// Read returns a LostError if an S3 object is missing, but an ordinary error if the whole bucket is missing.
func TestMissingBucketIsNotTreatedAsMissingFile(t *testing.T) {
	bucket := new(testserver.Bucket)
	server := testserver.StartS3(t, bucket)
	for name, text := range storagetest.NumberedFiles(t, ".parquet", 3) {
		bucket.Put(name, []byte(text))
	}
	index := storagetest.WriteIndex(t, "s3://"+bucket.Name+"/", filepath.Join(t.TempDir(), "a.index"), storage.Options{})
	indexed := storagetest.MustOpen(t, index, storagetest.QuietOptions(t, storage.Options{}))
	listed := storagetest.MustOpen(t, "s3://"+bucket.Name+"/", storagetest.QuietOptions(t, storage.Options{}))
	server.SetFault(testserver.Status(404, "NoSuchBucket"))
	_, err := indexed.Read(t.Context(), batch.Step{Samples: []int{1}})
	if _, lost := errors.AsType[*storage.LostError](err); lost || !errors.Is(err, fs.ErrNotExist) || !strings.Contains(err.Error(), "no such bucket") {
		t.Errorf("without the bucket: %v", err)
	}
	server.SetFault(nil)
	bucket.Delete("02.parquet")
	for _, table := range []*storage.Table{indexed, listed} {
		_, err := table.Read(t.Context(), batch.Step{Samples: []int{1}})
		if _, lost := errors.AsType[*storage.LostError](err); !lost || strings.Contains(err.Error(), "no index") != (table == listed) {
			t.Errorf("without the object: %v", err)
		}
	}
}

func TestShardDeletedAfterOpenAffectsOnlyItsRows(t *testing.T) {
	needs.ChangingOpenFiles(t)
	most := mapped.MaxFiles
	t.Cleanup(func() { mapped.MaxFiles = most })
	mapped.MaxFiles = func() int { return 2 } // so that shards are repeatedly unmapped and remapped
	dir := storagetest.NewImageTable(40).Write(t, 5, 5)
	table := storagetest.MustOpen(t, dir, storage.Options{})
	const lost = "part-00002.arrow"
	want := expectedRowsWithoutFile(t, table, lost)
	removeFile(t, filepath.Join(dir, lost))
	if got := readRowsAllowingMissing(t, table); !slices.Equal(got, want) {
		t.Errorf("the rows are\n%q, want\n%q", got, want)
	}
}
