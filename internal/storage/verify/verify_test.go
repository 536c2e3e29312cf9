package verify_test

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storage/verify"
	"github.com/shardfeed/shardfeed/internal/storagetest"
	"github.com/shardfeed/shardfeed/internal/testsupport/long"
	"github.com/shardfeed/shardfeed/internal/testsupport/mutate"
)

func TestVerifyCountsFilesAndRows(t *testing.T) {
	dir := storagetest.NewImageTable(25).Write(t, 10, 3)
	none := func(p verify.Problem) { t.Error(p) }
	for _, path := range []string{dir, filepath.Join(dir, "*.arrow")} {
		if v, err := verify.Dataset(path, storage.Options{}, nil, none); err != nil || v != (verify.Totals{Files: 3, Rows: 25}) {
			t.Errorf("Verify(%s) = %+v, %v; want 3 files and 25 rows", path, v, err)
		}
	}
	if v, err := verify.Dataset(filepath.Join(dir, "part-00002.arrow"), storage.Options{}, nil, none); err != nil || v != (verify.Totals{Files: 1, Rows: 5}) {
		t.Errorf("one file: %+v, %v", v, err)
	}
	if err := os.Remove(filepath.Join(dir, "index.json")); err != nil {
		t.Fatal(err)
	}
	if v, err := verify.Dataset(dir, storage.Options{}, nil, none); err != nil || v != (verify.Totals{Files: 3, Rows: 25}) {
		t.Errorf("without index.json: %+v, %v", v, err)
	}
	for _, path := range []string{t.TempDir(), filepath.Join(dir, "none"), filepath.Join(dir, "none*")} {
		if v, err := verify.Dataset(path, storage.Options{}, nil, none); !errors.Is(err, fs.ErrNotExist) || v != (verify.Totals{}) {
			t.Errorf("Verify(%s) = %+v, %v; want fs.ErrNotExist", path, v, err)
		}
	}
}

// Verify reports each missing or corrupt file exactly once, and does not report intact files.
func TestVerifyReportsEachBadFileOnce(t *testing.T) {
	dir := storagetest.NewImageTable(60).Write(t, 10, 3)
	shard := func(k string) string { return slashpath.Join(dir, "part-0000"+k+".arrow") }
	damage := func(name string, at int64) error {
		f, err := os.OpenFile(name, os.O_RDWR, 0)
		if err != nil {
			return err
		}
		defer f.Close()
		b := make([]byte, 1)
		if _, err := f.ReadAt(b, at); err != nil {
			return err
		}
		b[0] ^= 0x10
		_, err = f.WriteAt(b, at)
		return err
	}
	// Find the second record batch in the third shard, in order to corrupt its length. Each Arrow message starts with
	// four 0xff bytes.
	content, err := os.ReadFile(shard("2"))
	if err != nil {
		t.Fatal(err)
	}
	second := bytes.Index(content[8:], []byte{0xff, 0xff, 0xff, 0xff}) + 8                // the schema
	second = bytes.Index(content[second+4:], []byte{0xff, 0xff, 0xff, 0xff}) + second + 4 // the first record batch
	second = bytes.Index(content[second+4:], []byte{0xff, 0xff, 0xff, 0xff}) + second + 4
	if err := errors.Join(
		os.Remove(shard("0")),
		damage(shard("1"), int64(second)-1), // in the data of the first record batch
		damage(shard("2"), int64(second)+7),
		os.WriteFile(shard("4"), []byte("nothing"), 0o666),
	); err != nil {
		t.Fatal(err)
	}
	var got []string
	v, err := verify.Dataset(dir, storage.Options{}, nil, func(p verify.Problem) { got = append(got, p.String()) })
	want := []string{
		shard("0") + ": file is missing, ",
		shard("1") + ": file is corrupt: its checksum is ",
		shard("2") + ": record batch 1: malformed Arrow message: invalid metadata size ",
		shard("4") + ": not an Arrow IPC file: ",
	}
	if err != nil || v.Bad != len(want) || v.Files != 5 || len(got) != len(want) {
		t.Fatalf("Verify = %+v, %v; want 5 files and 4 problems, got:\n%s", v, err, strings.Join(got, "\n"))
	}
	for k := range want {
		if !strings.HasPrefix(got[k], want[k]) {
			t.Errorf("%s, want %s", got[k], want[k])
		}
	}
}

// Table.Verify uses the checksums in index.json to detect a shard whose values were overwritten with zeros.
func TestTableVerifyDetectsChecksumMismatch(t *testing.T) {
	dir := storagetest.NewRandomTable(60, batch.Field{Name: "x", Type: batch.Uint8, Shape: []int{100}}).Write(t, 20, 0)
	s := storagetest.MustOpen(t, dir, storage.Options{})
	if err := s.Verify(t.Context()); err != nil {
		t.Error(err)
	}
	stopped, cancel := context.WithCancelCause(t.Context())
	cancel(errors.New("stopped"))
	if err := s.Verify(stopped); err == nil || err.Error() != "stopped" {
		t.Errorf("with a cancelled context: %v", err)
	}

	name := slashpath.Join(dir, "part-00001.arrow")
	f, err := os.OpenFile(name, os.O_WRONLY, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if _, err := f.WriteAt(make([]byte, 1000), 1000); err != nil { // half of the values
		t.Fatal(err)
	}
	again := storagetest.MustOpen(t, dir, storage.Options{}) // Open does not verify checksums by default
	want := "shards: " + name + ": file is corrupt: its checksum is "
	for _, s := range []*storage.Table{s, again} {
		if err := s.Verify(t.Context()); err == nil || !strings.HasPrefix(err.Error(), want) || !strings.Contains(err.Error(), "shardfeed verify") {
			t.Errorf("%v, want %s", err, want)
		}
	}
	if err := os.Remove(filepath.Join(dir, "index.json")); err != nil {
		t.Fatal(err)
	}
	if err := storagetest.MustOpen(t, dir, storage.Options{}).Verify(t.Context()); err != nil {
		t.Errorf("without checksums: %v", err)
	}
}

// Verify reports an otherwise valid shard whose schema differs from that of the other shards.
func TestVerifyReportsSchemaMismatch(t *testing.T) {
	dir := t.TempDir()
	for name, typ := range map[string]batch.Type{"a.arrow": batch.Int8, "b.arrow": batch.Int16, "c.arrow": batch.Int8} {
		from := storagetest.NewRandomTable(2, batch.Field{Name: "x", Type: typ}).Write(t, 0, 0)
		if err := os.Rename(filepath.Join(from, "part-00000.arrow"), filepath.Join(dir, name)); err != nil {
			t.Fatal(err)
		}
	}
	var got []string
	v, err := verify.Dataset(dir, storage.Options{}, nil, func(p verify.Problem) { got = append(got, p.String()) })
	if err != nil || v != (verify.Totals{Files: 3, Bad: 1, Rows: 6}) || !strings.Contains(strings.Join(got, "\n"), "b.arrow: ") {
		t.Errorf("Verify = %+v, %v with problems %q; want 3 files and 6 rows, with only b.arrow bad", v, err, got)
	}
}

// Verify reports ErrUnsupported for exactly the files whose column types Open rejects. Null values are not reported,
// because Options can replace them.
func TestVerifyReportsUnsupportedColumnTypes(t *testing.T) {
	t.Setenv("SHARDFEED_CACHE", t.TempDir())
	names, err := filepath.Glob("../testdata/valid/*.arrow")
	if err != nil || len(names) < 20 {
		t.Fatalf("test files = %q, error %v; want at least 20", names, err)
	}
	for _, name := range names {
		v, err := verify.Dataset(name, storage.Options{}, nil, func(p verify.Problem) {
			if !errors.Is(p.Err, storage.ErrUnsupported) || !strings.Contains(p.String(), "unsupported") || p.File != filepath.ToSlash(name) {
				t.Error(p)
			}
		})

		bad := 0
		if table, err := storage.Open(name, storage.Options{Nulls: true}); err != nil {
			bad = 1
		} else if err := table.Close(); err != nil {
			t.Error(err)
		}
		if err != nil || v.Bad != bad {
			t.Errorf("Verify(%s) = %+v, %v; want %d bad files", name, v, err, bad)
		}
	}
}

// tryReadFile verifies, opens and reads a file that may be malformed. It returns the row count, 0 if Read fails, or
// -1 if Open fails.
func tryReadFile(tb testing.TB, name string) (rows int) {
	name = filepath.ToSlash(name)
	v, err := verify.Dataset(name, storage.Options{}, nil, func(p verify.Problem) {
		if p.Err == nil || p.File != name {
			tb.Errorf("problem = %+v, want an error for %s", p, name)
		}
	})

	if err != nil {
		tb.Errorf("Verify: %v", err)
	}
	s, err := storage.Open(name, storage.Options{})
	if err != nil {
		if !strings.HasPrefix(err.Error(), "shards: ") || strings.Count(err.Error(), name) != 1 {
			tb.Errorf("%v: does not name its file once", err)
		}
		return -1
	}
	defer s.Close()
	step := batch.Step{}
	for k := range min(s.Len(), 100) {
		step.Samples = append(step.Samples, k)
	}
	if s.Len() > 100 {
		step.Samples = append(step.Samples, s.Len()-1)
	}
	b, err := s.Read(tb.Context(), step)
	if err != nil {
		if v.Bad == 0 { // Verify checks the offsets of ragged rows, and Open doesn't
			tb.Errorf("Verify found no problem, but Read fails: %v", err)
		}
		return 0
	}
	b.Release()
	return s.Len()
}

// Reading a corrupt Arrow file or stream either fails or returns rows. It never panics or allocates more than 64 MiB.
func TestMalformedArrowFilesAreHandledSafely(t *testing.T) {
	names, err := filepath.Glob("../testdata/valid/*.arrow")
	if err != nil || len(names) < 20 {
		t.Fatalf("test files = %q, error %v; want at least 20", names, err)
	}
	tried, refused := 0, 0
	dir := t.TempDir()
	isSelected := long.OneIn(t, 4)
	for _, original := range names {
		file, err := os.ReadFile(original)
		if err != nil {
			t.Fatal(err)
		}
		footer := 10 + int(binary.LittleEndian.Uint32(file[len(file)-10:]))
		for kind, content := range map[string][]byte{"file": file, "stream": file[8 : len(file)-footer]} {
			for what, damaged := range mutate.Copies(content, 1, 6) {
				if !isSelected() {
					continue
				}
				t.Run(filepath.Base(original)+" as a "+kind+", "+what, func(t *testing.T) {
					t.Setenv("SHARDFEED_CACHE", t.TempDir())
					name := filepath.Join(dir, fmt.Sprint(tried, ".arrow"))
					if err := os.WriteFile(name, damaged, 0o666); err != nil {
						t.Fatal(err)
					}
					var before, after runtime.MemStats
					runtime.ReadMemStats(&before)
					tried++
					if tryReadFile(t, name) < 0 {
						refused++
					}
					runtime.ReadMemStats(&after)
					if grown := after.TotalAlloc - before.TotalAlloc; grown > 64<<20 {
						t.Errorf("%d bytes allocated for a file of %d", grown, len(damaged))
					}
				})
			}
		}
	}
	if refused < tried/4 {
		t.Errorf("only %d of %d damaged files were refused", refused, tried)
	}
}

func TestOpenRejectsTruncatedShard(t *testing.T) {
	long.Test(t)
	content, err := os.ReadFile(filepath.Join(storagetest.NewImageTable(5).Write(t, 0, 2), "part-00000.arrow"))
	if err != nil {
		t.Fatal(err)
	}
	name := filepath.Join(t.TempDir(), "shard.arrow")
	if err := os.WriteFile(name, content, 0o666); err != nil {
		t.Fatal(err)
	}
	if rows := tryReadFile(t, name); rows != 5 {
		t.Fatalf("the intact shard has %d rows, want 5", rows)
	}
	stride := storagetest.LongOrQuick(t, 1, 5)
	for n := len(content) - 1; n >= 0; n -= stride {
		if err := os.Truncate(name, int64(n)); err != nil {
			t.Fatal(err)
		}
		if rows := tryReadFile(t, name); rows != -1 {
			t.Errorf("the first %d of %d bytes were opened as a shard of %d rows", n, len(content), rows)
		}
	}
}

// FuzzOpen checks that verifying, opening and reading a file with arbitrary content never panics.
func FuzzOpen(f *testing.F) {
	if testing.Short() {
		f.Skip("it takes long with the race detector, and has one goroutine")
	}
	f.Setenv("SHARDFEED_CACHE", f.TempDir())
	names, err := filepath.Glob("../testdata/valid/*.arrow")
	if err != nil || len(names) == 0 {
		f.Fatalf("seed files = %q, error %v; want at least one", names, err)
	}
	for _, name := range names {
		content, err := os.ReadFile(name)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(content)
	}
	for _, table := range []storagetest.Table{storagetest.NewImageTable(5), storagetest.NewRaggedTable(5)} {
		content, err := os.ReadFile(filepath.Join(table.Write(f, 0, 2), "part-00000.arrow"))
		if err != nil {
			f.Fatal(err)
		}
		f.Add(content)
	}
	// Use one file for all inputs: creating a file takes longer than reading it.
	file, err := os.Create(filepath.Join(f.TempDir(), "shard.arrow"))
	if err != nil {
		f.Fatal(err)
	}
	f.Cleanup(func() { file.Close() })
	f.Fuzz(func(t *testing.T, content []byte) {
		_, err := file.WriteAt(content, 0)
		if err := errors.Join(err, file.Truncate(int64(len(content)))); err != nil {
			t.Fatal(err)
		}
		tryReadFile(t, file.Name())
	})
}

// For formats other than Arrow, Verify decodes every row, reports each corrupt file, and writes nothing to the cache.
func TestVerifyDecodesNonArrowFiles(t *testing.T) {
	cache := t.TempDir()
	t.Setenv("SHARDFEED_CACHE", cache)
	dir := storagetest.WriteIDXFiles(t, 5, 5, 5, 5)
	none := func(p verify.Problem) { t.Error(p) }
	if v, err := verify.Dataset(dir, storage.Options{}, nil, none); err != nil || v != (verify.Totals{Files: 4, Rows: 20}) {
		t.Errorf("Verify = %+v, %v; want 4 files and 20 rows", v, err)
	}
	file := func(i string) string { return slashpath.Join(dir, i+".idx") }
	text, err := os.ReadFile(file("001"))
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(os.WriteFile(file("001"), text[:len(text)-9], 0o666), os.WriteFile(file("002"), []byte("nothing"), 0o666)); err != nil {
		t.Fatal(err)
	}
	var got []string
	v, err := verify.Dataset(dir, storage.Options{}, nil, func(p verify.Problem) { got = append(got, p.String()) })
	want := []string{file("002") + " is not an IDX file", file("001") + ": row 3: the file is truncated"}
	if err != nil || v != (verify.Totals{Files: 4, Bad: 2, Rows: 10}) || len(got) != 2 || !strings.Contains(got[0], want[0]) || !strings.HasPrefix(got[1], want[1]) {
		t.Errorf("Verify = %+v, %v with problems %q; want 4 files, 10 rows and problems %q", v, err, got, want)
	}
	if left, _ := os.ReadDir(cache); len(left) > 0 {
		t.Errorf("the cache has %v", left)
	}
}
