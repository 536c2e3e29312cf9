package media_test

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storagetest"
)

// readValuesInReverse reads the rows of table from last to first, and returns the raw bytes of every value.
func readValuesInReverse(t *testing.T, table *storage.Table) (values []string) {
	t.Helper()
	var step batch.Step
	for i := range table.Len() {
		step.Samples = append(step.Samples, table.Len()-1-i)
	}
	b, err := table.Read(t.Context(), step)
	if err != nil {
		t.Fatal(err)
	}
	defer b.Release()
	for row := range table.Len() {
		for i := range table.Fields() {
			values = append(values, string(b.Layout.At(b.Slab, i).Row(row).Data))
		}
	}
	return values
}

// concatAllFiles returns the concatenated contents of all files under dir.
func concatAllFiles(t *testing.T, dir string) (all []byte) {
	t.Helper()
	err := filepath.WalkDir(dir, func(name string, e fs.DirEntry, err error) error {
		if err != nil || e.IsDir() {
			return err
		}
		content, err := os.ReadFile(name)
		all = append(all, content...)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return all
}

// A media folder has the same rows whether its files are read in place or copied into the cache with
// Options.CopyFiles.
func TestCopyFilesOptionDoesNotChangeRows(t *testing.T) {
	for name, files := range map[string]map[string]string{
		"classes":  {"cat/1.jpg": "", "cat/0/2.JPG": "", "cat-x/3.png": "", "loose.jpg": "", "README.md": "a"},
		"captions": {"0.jpg": "", "0.txt": "zero\n", "1.jpg": "", "2.caption": "two", "2.jpg": ""},
		"audio":    {"no/1.wav": "", "yes/2.flac": ""},
		"masks":    {"metadata.csv": "mask_file_name,file_name,n\n,i/2.jpg,2\nm/1.png,i/1.jpg,1\nm/1.png,i/2.jpg,3\n", "i/0.jpg": "", "i/1.jpg": "", "i/2.jpg": "", "m/1.png": ""},
		"lists":    {"metadata.jsonl": `{"more_file_names":["2.jpg"],"file_name":"1.jpg"}`, "1.jpg": "", "2.jpg": "\xff\xd8\xffcopied"},
	} {
		t.Run(name, func(t *testing.T) {
			dir, cache, copies := storagetest.WriteMediaFiles(t, files), t.TempDir(), t.TempDir()
			for _, whole := range []bool{false, true, false} { // the last iteration has a warm cache
				got, want := storagetest.OpenMedia(t, dir, storage.Options{Cache: cache, Whole: whole}), storagetest.OpenMedia(t, dir, storage.Options{Cache: copies, Whole: whole, CopyFiles: true})
				describe := func(table *storage.Table) []any {
					lengths, _ := table.Lengths(table.Fields()[0].Name)
					return []any{table.Columns(), table.Rows(), table.Nulls(), table.Null(0, 0), table.File(0), lengths, readValuesInReverse(t, table)}
				}
				if got, want := describe(got), describe(want); !reflect.DeepEqual(got, want) {
					t.Errorf("whole %v: got %.40v, want %.40v", whole, got, want)
				}
			}
			if content := bytes.Repeat([]byte("."), 1000); bytes.Contains(concatAllFiles(t, cache), content) || !bytes.Contains(concatAllFiles(t, copies), content) {
				t.Error("the cache must have the files with CopyFiles, and only then")
			}
		})
	}
}

func TestImageModifiedAfterOpenIsDetected(t *testing.T) {
	for name, change := range map[string]func(string) error{
		"removed":   os.Remove,
		"shorter":   func(name string) error { return os.Truncate(name, 5) },
		"longer":    func(name string) error { return os.Truncate(name, 5000) },
		"same size": func(name string) error { return os.WriteFile(name, []byte(storagetest.FakeJPEG("b/9.jpg")), 0o666) },
		"directory": func(name string) error { return errors.Join(os.Remove(name), os.Mkdir(name, 0o777)) },
	} {
		dir, cache := storagetest.WriteMediaFiles(t, map[string]string{"a/0.jpg": "", "b/1.jpg": "", "b/2.jpg": ""}), t.TempDir()
		tables := []*storage.Table{storagetest.OpenMedia(t, dir, storage.Options{Cache: cache}), storagetest.OpenMedia(t, dir, storage.Options{Cache: cache, Whole: true})}
		copied, file := storagetest.OpenMedia(t, dir, storage.Options{Cache: cache, CopyFiles: true}), slashpath.Join(dir, "b", "1.jpg")
		if err := change(file); err != nil {
			t.Fatal(err)
		}
		for _, table := range tables {
			_, err := table.Read(t.Context(), batch.Step{Samples: []int{2, 0, 1}})
			if bad, ok := errors.AsType[*batch.SampleError](err); !ok || bad.Sample != 1 || !strings.Contains(err.Error(), file) {
				t.Errorf("%s: got %v", name, err)
			}
		}
		if got := readValuesInReverse(t, copied)[2]; got != storagetest.FakeJPEG("b/1.jpg") {
			t.Errorf("%s: the copy has %.20q", name, got)
		}
		if got := readValuesInReverse(t, storagetest.OpenMedia(t, dir, storage.Options{Cache: cache}))[0]; got != storagetest.FakeJPEG("b/2.jpg") {
			t.Errorf("%s: opened again, the last row has %.20q", name, got)
		}
	}
}

func TestFolderWithLongRelativePaths(t *testing.T) {
	files, long := map[string]string{}, strings.Repeat("x", 200)
	var want []string
	for i := 699; i >= 0; i-- {
		name := fmt.Sprintf("%s/%s%03d.jpg", long, long, i)
		files[name], want = "", append(want, storagetest.FakeJPEG(name))
	}
	t.Chdir(storagetest.WriteMediaFiles(t, files))
	cache := t.TempDir()
	table := storagetest.OpenMedia(t, long, storage.Options{Cache: cache, CacheSize: 200 * 700})
	t.Chdir(cache)
	if !slices.Equal(readValuesInReverse(t, table), want) {
		t.Error("the rows differ from the files")
	}
	if n := len(concatAllFiles(t, cache)); n > 200*700 || table.Bytes() < 1000*700 {
		t.Errorf("the cache has %d bytes, and the table %d", n, table.Bytes())
	}
}

// An image folder starts a new shard after every 128 MiB of images. These boundaries must not change, because saved
// iterator states depend on them.
func TestImageFolderShardBoundariesAreStable(t *testing.T) {
	dir, cache := storagetest.WriteMediaFiles(t, map[string]string{
		"metadata.csv": "file_name,mask_file_name\nbig.jpg,\nbig.jpg,\n1.jpg,1.png\nbig.jpg,\nbig.jpg,\n1.jpg,\n", "big.jpg": "", "1.jpg": "", "1.png": "",
	}), t.TempDir()
	if err := os.Truncate(filepath.Join(dir, "big.jpg"), 64<<20); err != nil {
		t.Fatal(err)
	}
	for range 2 {
		table := storagetest.OpenMedia(t, dir, storage.Options{Cache: cache, Columns: []string{"mask"}})
		if got := readValuesInReverse(t, table); !slices.Equal(table.Rows(), []int{2, 3, 1}) || !slices.Equal(got, []string{"", "", "", storagetest.FakeJPEG("1.png"), "", ""}) {
			t.Errorf("shards of %v rows, with the masks %.20q", table.Rows(), got)
		}
	}
}
