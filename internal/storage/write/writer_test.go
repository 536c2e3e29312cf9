package write_test

import (
	"bytes"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storage/index/manifest"
	"github.com/shardfeed/shardfeed/internal/storage/write"
	"github.com/shardfeed/shardfeed/internal/storagetest"
	"github.com/shardfeed/shardfeed/internal/testsupport/long"
	"github.com/shardfeed/shardfeed/internal/testsupport/needs"
)

// Both Table.Read and the Apache Arrow library read back the values that a Writer wrote, for every element type and
// for scalar, fixed-size and variable-length shapes.
func TestWriteReadRoundTrip(t *testing.T) {
	isSelected := long.OneIn(t, 4)
	for typ := batch.Int8; typ <= batch.Float64; typ++ {
		for _, shape := range [][]int{nil, {1}, {3}, {2, 3}, {4, 1, 2}, {-1}, {-1, 1}, {-1, 3, 2}} {
			if !isSelected() {
				continue
			}
			t.Run(fmt.Sprint(typ, shape), func(t *testing.T) {
				want := storagetest.NewRandomTable(23, batch.Field{Name: "x", Type: typ, Shape: shape}, batch.Field{Name: "y", Type: batch.Uint8})
				dir := want.Write(t, 10, 4)
				got, batches := storagetest.ReadArrow(t, dir, want.Fields)
				if !bytes.Equal(got.Columns[0], want.Columns[0]) || !bytes.Equal(got.Columns[1], want.Columns[1]) || !slices.Equal(got.Ends[0], want.Ends[0]) {
					t.Error("the Arrow library read values that differ from those written")
				}
				if !slices.Equal(batches, []int{4, 4, 2, 4, 4, 2, 3}) {
					t.Errorf("record batch sizes = %v, want [4 4 2 4 4 2 3]", batches)
				}
				s := storagetest.MustOpen(t, dir, storage.Options{Checksums: true})
				if s.Len() != 23 || !slices.Equal(s.Rows(), []int{10, 10, 3}) || !slices.EqualFunc(s.Fields(), want.Fields, batch.Field.Equal) {
					t.Errorf("got %d rows in shards of %v with fields %v, want 23, [10 10 3] and %v", s.Len(), s.Rows(), s.Fields(), want.Fields)
				}
				all := make([]int, 23)
				for k := range all {
					all[k] = k
				}
				storagetest.CheckSamples(t, s, want, all...)
			})
		}
	}
}

// The output files are identical regardless of how the rows are divided among calls to Write.
func TestOutputIsIndependentOfWriteSize(t *testing.T) {
	for _, want := range []storagetest.Table{storagetest.NewImageTable(100), storagetest.NewRaggedTable(100)} {
		whole := want.Write(t, 33, 7)
		for _, piece := range []int{1, 2, 7, 8, 33, 50} {
			dir := filepath.Join(t.TempDir(), "shards")
			w, err := write.Create(dir, write.WriterConfig{RowsPerShard: 33, RowsPerBatch: 7})
			if err != nil {
				t.Fatal(err)
			}
			for row := 0; row < 100; row += piece {
				columns := want.Slice(row, min(row+piece, 100))
				if err := w.Write(columns...); err != nil {
					t.Fatal(err)
				}
				for _, c := range columns { // Write must not retain the caller's buffers
					clear(c.Data)
					clear(c.Offsets)
				}
			}
			if err := w.Close(); err != nil {
				t.Fatal(err)
			}
			for _, name := range []string{"part-00000.arrow", "part-00003.arrow", manifest.Name} {
				a, errA := os.ReadFile(filepath.Join(whole, name))
				b, errB := os.ReadFile(filepath.Join(dir, name))
				if errA != nil || errB != nil || !bytes.Equal(a, b) {
					t.Errorf("%d rows at a time: %s differs (%v, %v)", piece, name, errA, errB)
				}
			}
		}
	}
}

func TestWriterRecordsShardsInManifest(t *testing.T) {
	want := storagetest.NewImageTable(25)
	dir := want.Write(t, 10, 0)
	m, err := manifest.Read(dir)
	if err != nil {
		t.Fatal(err)
	}
	if !slices.EqualFunc(m.Schema, want.Fields, batch.Field.Equal) || len(m.Shards) != 3 {
		t.Errorf("manifest = %+v, want 3 shards with schema %v", m, want.Fields)
	}
	for i, s := range m.Shards {
		content, err := os.ReadFile(filepath.Join(dir, s.Name))
		if err != nil || s.Name != fmt.Sprintf("part-%05d.arrow", i) || s.Bytes != int64(len(content)) || s.Rows != min(10, 25-10*i) ||
			s.CRC32C != fmt.Sprintf("%08x", crc32.Checksum(content, crc32.MakeTable(crc32.Castagnoli))) {
			t.Errorf("manifest entry %+v does not match its file of %d bytes (read error %v)", s, len(content), err)
		}
	}
}

// By default, the Writer limits a record batch to about 1 MiB.
func TestWriterDefaultRecordBatchSize(t *testing.T) {
	row := batch.Field{Name: "x", Type: batch.Uint8, Shape: []int{300_000}}
	dir := storagetest.NewRandomTable(10, row).Write(t, 0, 0)
	if _, batches := storagetest.ReadArrow(t, dir, []batch.Field{row}); !slices.Equal(batches, []int{3, 3, 3, 1}) {
		t.Errorf("record batch sizes = %v, want [3 3 3 1]", batches)
	}
	// Huge limits must not cause huge allocations.
	w, err := write.Create(filepath.Join(t.TempDir(), "shards"), write.WriterConfig{RowsPerShard: 1 << 50, RowsPerBatch: 1 << 50})
	if err != nil {
		t.Fatal(err)
	}
	if err := w.Write(storagetest.NewImageTable(2).AllRows()...); err != nil {
		t.Error(err)
	}
	if err := w.Close(); err != nil {
		t.Error(err)
	}
}

func TestWriteAndReadEmptyTable(t *testing.T) {
	want := storagetest.NewImageTable(0)
	s := storagetest.MustOpen(t, want.Write(t, 10, 0), storage.Options{Checksums: true})
	if s.Len() != 0 || !slices.Equal(s.Rows(), []int{0}) || len(s.Fields()) != 2 {
		t.Errorf("got %d rows in shards of %v with fields %v, want one empty shard with 2 fields", s.Len(), s.Rows(), s.Fields())
	}
	storagetest.CheckSamples(t, s, want)
	if _, err := s.Read(t.Context(), batch.Step{Samples: []int{0}}); err == nil || err.Error() != "sample 0: sample index is out of range: the dataset has 0 rows" {
		t.Error(err)
	}
}

func TestCreateRejectsNegativeRowLimits(t *testing.T) {
	for _, cfg := range []write.WriterConfig{{RowsPerShard: -1}, {RowsPerBatch: -1}} {
		parent := t.TempDir()
		if _, err := write.Create(filepath.Join(parent, "shards"), cfg); err == nil || !strings.Contains(err.Error(), "must not be negative") {
			t.Errorf("Create(%+v) = %v, want an error about the negative limit", cfg, err)
		}
		if left := storagetest.ListDir(t, parent); len(left) > 0 {
			t.Errorf("%+v: %v is left", cfg, left)
		}
	}
}

// Write rejects invalid columns with a descriptive error, and the Writer remains usable afterwards.
func TestWriteRejectsInvalidColumns(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "shards")
	w, err := write.Create(dir, write.WriterConfig{})
	if err != nil {
		t.Fatal(err)
	}
	refuse := func(want string, columns ...batch.Column) {
		t.Helper()
		if err := w.Write(columns...); err == nil || !strings.HasPrefix(err.Error(), "shards: ") || !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want %s", err, want)
		}
	}
	of := func(name string, typ batch.Type, shape ...int) batch.Column {
		return batch.Column{Field: batch.Field{Name: name, Type: typ, Shape: shape}}
	}
	refuse("at least one column")
	refuse("column x has a missing or invalid type", of("x", 0))
	refuse("column name must not be empty", of("", batch.Uint8))
	refuse("duplicate column name x", of("x", batch.Uint8), of("x", batch.Uint8))
	refuse("column x uint8[0]: dimensions must be between 1 and 2147483647", of("x", batch.Uint8, 0))
	refuse("column x uint8[2147483648]: dimensions must be", of("x", batch.Uint8, 1<<31))
	refuse("a dimension is negative or too large", of("x", batch.Uint8, 1<<30, 1<<30, 1<<30))
	refuse("is not valid UTF-8", of("\xff", batch.Uint8))
	refuse("more than 32 dimensions", of("x", batch.Uint8, slices.Repeat([]int{1}, 33)...))

	want := storagetest.NewRaggedTable(2)
	good := want.AllRows() // tokens, id, boxes, text
	changed := func(i int, change func(*batch.Column)) []batch.Column {
		columns := slices.Clone(good)
		columns[i].Offsets = slices.Clone(columns[i].Offsets)
		change(&columns[i])
		return columns
	}
	for range 2 { // before the first Write and after it
		refuse("column id has 7 bytes, expected 2 rows of 8 bytes", changed(1, func(c *batch.Column) { c.Data = c.Data[:7] })...)
		refuse("column id has 3 rows, but column tokens has 2", changed(1, func(c *batch.Column) { c.Rows = 3 })...)
		refuse("column tokens has -1 rows", changed(0, func(c *batch.Column) { c.Rows = -1 })...)
		const offsets = "has invalid offsets: expected 3 non-decreasing values from 0 to the number of items"
		refuse("column tokens "+offsets, changed(0, func(c *batch.Column) { c.Offsets = c.Offsets[:2] })...)
		refuse("column tokens "+offsets, changed(0, func(c *batch.Column) { c.Offsets[1] = -1 })...)
		refuse("column boxes "+offsets, changed(2, func(c *batch.Column) { c.Offsets[2]++ })...)
		if err := w.Write(good...); err != nil {
			t.Fatal(err)
		}
		refuse("Write got 1 columns, expected 4 as in the first call: [tokens int32[-1] id int64", good[0])
		refuse("column 1 is id int32, expected id int64 as in the first call", changed(1, func(c *batch.Column) { c.Type = batch.Int32 })...)
	}
	for range 2 {
		if err := w.Close(); err != nil {
			t.Error(err)
		}
	}
	if err := w.Abort(); err != nil {
		t.Error(err)
	}
	if err := w.Write(good...); err == nil || !strings.Contains(err.Error(), "after Close") {
		t.Errorf("got error %v, want one that contains %q", err, "after Close")
	}
	s := storagetest.MustOpen(t, dir, storage.Options{})
	if s.Len() != 4 {
		t.Errorf("%d rows, want 4", s.Len())
	}
	storagetest.CheckSamples(t, s, want, 0, 1)
}

// Close fails and leaves no files if Write was never called, because the first Write defines the schema.
func TestCloseWithoutWriteFails(t *testing.T) {
	parent := t.TempDir()
	w, err := write.Create(filepath.Join(parent, "shards"), write.WriterConfig{})
	if err != nil {
		t.Fatal(err)
	}
	for range 2 {
		if err := w.Close(); err == nil || !strings.Contains(err.Error(), "Close called before Write") {
			t.Errorf("got error %v, want one that contains %q", err, "Close called before Write")
		}
	}
	if left := storagetest.ListDir(t, parent); len(left) > 0 {
		t.Errorf("leftover files: %q", left)
	}
}

func TestWriterAbortRemovesPartialOutput(t *testing.T) {
	for _, rows := range []int{0, 1, 5, 25} {
		parent := t.TempDir()
		want := storagetest.NewImageTable(rows)
		w, err := write.Create(filepath.Join(parent, "shards"), write.WriterConfig{RowsPerShard: 10, RowsPerBatch: 3})
		if err != nil {
			t.Fatal(err)
		}
		if err := w.Write(want.AllRows()...); err != nil {
			t.Fatal(err)
		}
		for range 2 {
			if err := w.Abort(); err != nil {
				t.Error(err)
			}
		}
		if got := storagetest.ListDir(t, parent); len(got) > 0 {
			t.Errorf("leftover files: %q", got)
		}
		if err := w.Write(want.AllRows()...); err == nil || !strings.Contains(err.Error(), "aborted") {
			t.Errorf("got error %v, want one that contains %q", err, "aborted")
		}
		if err := w.Close(); err == nil || !strings.Contains(err.Error(), "aborted") {
			t.Errorf("Close after Abort: %v", err)
		}
	}
}

func TestCreateRejectsOccupiedOutputPath(t *testing.T) {
	parent := t.TempDir()
	full, file, link := slashpath.Join(parent, "full"), slashpath.Join(parent, "file"), slashpath.Join(parent, "link")
	occupied := []string{full, file}
	err := errors.Join(os.MkdirAll(filepath.Join(full, "x"), 0o777), os.WriteFile(file, nil, 0o666))
	if needs.HasSymlinks(t) {
		occupied, err = append(occupied, link), errors.Join(err, os.Symlink(t.TempDir(), link))
	}
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range occupied {
		if _, err := write.Create(name, write.WriterConfig{}); !errors.Is(err, fs.ErrExist) || !strings.Contains(err.Error(), name) {
			t.Errorf("Create(%s) = %v, want fs.ErrExist with the path", name, err)
		}
	}
	for _, below := range []string{filepath.Join(file, "shards"), filepath.Join(file, "deep", "shards")} {
		if _, err := write.Create(below, write.WriterConfig{}); err == nil || !strings.Contains(err.Error(), file) {
			t.Errorf("Create(%s) = %v, want an error that mentions %s", below, err, file)
		}
	}
	if got := storagetest.ListDir(t, parent); len(got) != len(occupied) {
		t.Errorf("directory contains %q, want only %q", got, occupied)
	}
}

// If the output directory appears between Create and Close, Close replaces it only if it is empty.
func TestCloseDoesNotReplaceNonEmptyDirectory(t *testing.T) {
	for _, files := range []bool{false, true} {
		parent := t.TempDir()
		dir := filepath.Join(parent, "shards")
		want := storagetest.NewImageTable(5)
		w, err := write.Create(dir, write.WriterConfig{})
		if err != nil {
			t.Fatal(err)
		}
		if err := w.Write(want.AllRows()...); err != nil {
			t.Fatal(err)
		}
		if got := storagetest.ListDir(t, parent); len(got) != 1 || got[0] == "shards" || got[0][0] != '.' {
			t.Errorf("before Close, directory contains %q, want one hidden entry", got)
		}
		if err := os.Mkdir(dir, 0o777); err != nil {
			t.Fatal(err)
		}
		if files {
			if err := os.WriteFile(filepath.Join(dir, "mine"), nil, 0o666); err != nil {
				t.Fatal(err)
			}
		}
		err = w.Close()
		if files != errors.Is(err, fs.ErrExist) || !files && err != nil {
			t.Errorf("output contains files: %v; Close = %v, want fs.ErrExist if it does and nil otherwise", files, err)
		}
		if again := w.Close(); (again == nil) != (err == nil) {
			t.Errorf("the second Close: %v after %v", again, err)
		}
		if got := storagetest.ListDir(t, parent); len(got) != 1 || got[0] != "shards" {
			t.Errorf("parent directory contains %q, want only shards", got)
		}
		if !files {
			storagetest.CheckSamples(t, storagetest.MustOpen(t, dir, storage.Options{}), want, 4, 0)
		} else if got := storagetest.ListDir(t, dir); len(got) != 1 {
			t.Errorf("output directory contains %q, want only the user's file", got)
		}
	}
}

// A Writer resolves a relative output path in Create, so a later change of the working directory does not affect it.
func TestWriterIsUnaffectedByChdir(t *testing.T) {
	start := t.TempDir()
	t.Chdir(start)
	want := storagetest.NewImageTable(3)
	w, err := write.Create("shards/", write.WriterConfig{})
	if err != nil {
		t.Fatal(err)
	}
	t.Chdir(t.TempDir())
	if err := w.Write(want.AllRows()...); err != nil {
		t.Error(err)
	}
	if err := w.Close(); err != nil {
		t.Error(err)
	}
	storagetest.CheckSamples(t, storagetest.MustOpen(t, filepath.Join(start, "shards"), storage.Options{}), want, 2, 1)
}

// After an I/O error, Write and Close keep returning that error, and no files are left behind.
func TestWriteErrorIsSticky(t *testing.T) {
	needs.ChangingOpenFiles(t)
	parent := t.TempDir()
	want := storagetest.NewImageTable(25)
	w, err := write.Create(filepath.Join(parent, "shards"), write.WriterConfig{RowsPerShard: 10})
	if err != nil {
		t.Fatal(err)
	}
	if err := os.RemoveAll(filepath.Join(parent, storagetest.ListDir(t, parent)[0])); err != nil {
		t.Fatal(err)
	}
	first := w.Write(want.AllRows()...)
	if !errors.Is(first, fs.ErrNotExist) || !strings.Contains(first.Error(), "part-00000.arrow") {
		t.Errorf("without its directory: %v", first)
	}
	if err := w.Write(storagetest.NewImageTable(1).AllRows()...); err != first {
		t.Errorf("Write after that: %v", err)
	}
	if err := w.Close(); err != first {
		t.Errorf("Close after that: %v", err)
	}
	if got := storagetest.ListDir(t, parent); len(got) > 0 {
		t.Errorf("leftover files: %q", got)
	}
}
