package toy_test

import (
	"context"
	"path/filepath"
	"slices"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/internal/toy"
	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/storage/source"
	"github.com/shardfeed/shardfeed/internal/storagetest/formattest"
	"github.com/shardfeed/shardfeed/internal/storagetest/parttest"
)

// openWithModifiedParts returns a Format.Open function that opens each file with the toy format, and applies change
// to the resulting parts.
func openWithModifiedParts(change func([]format.Part) []format.Part) func(context.Context, note.Sink, *format.Set) ([]format.Part, error) {
	open := toy.Format.Open
	return format.EachFile(func(ctx context.Context, notes note.Sink, in *format.File, _ *format.Set) ([]format.Part, error) {
		parts, err := open(ctx, notes, &format.Set{Files: []source.File{in.File}})
		return change(parts), err
	})
}

// openInReverse wraps open to simulate a format that opens all files together instead of using format.EachFile. The
// wrapper visits the files in reverse order, and sets only the required fields of each Part.
func openInReverse(open func(context.Context, note.Sink, *format.Set) ([]format.Part, error)) func(context.Context, note.Sink, *format.Set) ([]format.Part, error) {
	return func(ctx context.Context, notes note.Sink, set *format.Set) (parts []format.Part, err error) {
		for _, file := range slices.Backward(set.Files) {
			own, err := open(ctx, notes, &format.Set{Files: []source.File{file}})
			if err != nil {
				return nil, err
			}
			for _, p := range own {
				parts = append(parts, format.Part{Rows: p.Rows, Read: p.Read})
			}
		}
		return parts, nil
	}
}

// TestConformanceWithOptionalFieldsUnset runs the conformance suite on variants of the toy format that omit different
// optional fields of Format and Part, and that open their files either separately or together.
func TestConformanceWithOptionalFieldsUnset(t *testing.T) {
	uncounted := openWithModifiedParts(func(parts []format.Part) []format.Part {
		for i := range parts {
			parts[i].Rows = -1
		}
		return parts
	})
	described := openWithModifiedParts(func(parts []format.Part) []format.Part {
		for i := range parts {
			parts[i].Columns = []format.Column{format.NumberColumn("n", batch.Int64)}
		}
		return slices.DeleteFunc(parts, func(p format.Part) bool { return p.Rows == 0 })
	})
	mixed := openWithModifiedParts(func(parts []format.Part) []format.Part {
		if len(parts) > 0 {
			parts[0].Columns = []format.Column{format.NumberColumn("n", batch.Int64)}
			parts[1].Rows = -1
		}
		return parts
	})
	const inOrder, reversed = "n=1|2|3|4|5", "n=5|1|2|3|4"
	for name, c := range map[string]struct {
		change func(*format.Format)
		want   string
	}{
		"no magic bytes":           {func(f *format.Format) { f.Sniff = nil }, inOrder},
		"unknown rows":             {func(f *format.Format) { f.Open = uncounted }, inOrder},
		"known columns":            {func(f *format.Format) { f.Open = described }, inOrder},
		"some known columns":       {func(f *format.Format) { f.Open = mixed }, inOrder},
		"footers":                  {func(f *format.Format) { f.Open, f.Footers = described, true }, inOrder},
		"files together":           {func(f *format.Format) { f.Open = openInReverse(f.Open) }, reversed},
		"uncounted files together": {func(f *format.Format) { f.Open = openInReverse(uncounted) }, reversed},
	} {
		t.Run(name, func(t *testing.T) {
			defer func(f format.Format) { *toy.Format = f }(*toy.Format)
			c.change(toy.Format)
			// two files with no rows
			files := slices.Concat(example.Files, []string{"a0.twopart", "2PRT\x00\x00", "0.twopart", "2PRT\x00\x00"})
			formattest.Run(t, toy.Format, formattest.Case{Files: files, Want: c.want})
		})
	}
}

// readValues opens the table at path, and returns the values of column "n" and the table's version.
func readValues(t *testing.T, path, cache string) (n []int64, version string) {
	t.Helper()
	table, err := storage.Open(path, storage.Options{Cache: cache})
	if err != nil {
		t.Fatal(err)
	}
	defer table.Close()
	for row := range table.Len() {
		b, err := table.Read(t.Context(), batch.Step{Samples: []int{row}})
		if err != nil {
			t.Fatal(err)
		}
		n = batch.Append(n, b.Column("n"))
		b.Release()
	}
	return n, table.Version()
}

// TestModifiedFileInvalidatesCache checks that modifying one file invalidates the cached rows, even if the format
// opens all files together and does not record which file each part came from.
func TestModifiedFileInvalidatesCache(t *testing.T) {
	defer func(f format.Format) { *toy.Format = f }(*toy.Format)
	toy.Format.Open = openInReverse(toy.Format.Open)
	dir, cache := t.TempDir(), t.TempDir()
	parttest.Write(t, dir, example.Files...)
	readValues(t, dir, cache)
	parttest.Write(t, dir, "b.twopart", "2PRT\x00\x01\x09 ")
	if got, _ := readValues(t, dir, cache); !slices.Equal(got, []int64{9, 1, 2, 3, 4}) {
		t.Errorf("the rows are %v", got)
	}
}

// TestFormatVersionInvalidatesCache checks that incrementing a format's Version replaces its cache entries, but
// affects neither index files nor the cache entries of other formats.
func TestFormatVersionInvalidatesCache(t *testing.T) {
	dir, cache := t.TempDir(), t.TempDir()
	toys, table := filepath.Join(dir, "toys"), filepath.Join(dir, "a.csv")
	parttest.Write(t, toys, example.Files...)
	parttest.Write(t, dir, "a.csv", "n\n7\n")
	state := func() (toyEntries, csvEntries []string, index string) {
		readValues(t, table, cache)
		toyEntries, _ = filepath.Glob(filepath.Join(cache, "twopart-*"))
		csvEntries, _ = filepath.Glob(filepath.Join(cache, "csv-*"))
		name := filepath.Join(dir, "toys.index")
		if _, err := storage.WriteIndex(toys, name, storage.IndexOptions{Options: storage.Options{Cache: t.TempDir()}}); err != nil {
			t.Fatal(err)
		}
		return toyEntries, csvEntries, parttest.Content(t, name)
	}
	_, oldVersion := readValues(t, toys, cache)
	_, oldCSV, oldIndex := state()

	defer func(f format.Format) { *toy.Format = f }(*toy.Format)
	toy.Format.Open = openWithModifiedParts(func(parts []format.Part) []format.Part {
		for i, p := range parts {
			parts[i].Read = func(ctx context.Context, notes note.Sink, write func([]format.Column) error) error {
				return p.Read(ctx, notes, func(block []format.Column) error {
					batch.View[int64](block[0].Column)[0] = 0 // simulate a decoder fix that changes the values
					return write(block)
				})
			}
		}
		return parts
	})
	if got, _ := readValues(t, toys, cache); !slices.Equal(got, []int64{1, 2, 3, 4, 5}) {
		t.Fatalf("the rows %v don't come from the cache", got)
	}
	toy.Format.Version++
	got, version := readValues(t, toys, cache)
	if !slices.Equal(got, []int64{0, 2, 0, 4, 0}) || version == oldVersion {
		t.Errorf("the new version has the rows %v, and the table's version %s after %s", got, version, oldVersion)
	}
	toyEntries, csvEntries, index := state()
	if len(toyEntries) != 1 || len(csvEntries) != 1 || !slices.Equal(csvEntries, oldCSV) {
		t.Errorf("the cache has %q and %q, and had %q", toyEntries, csvEntries, oldCSV)
	}
	if index != oldIndex {
		t.Error("the index depends on the version")
	}
}

// TestChecksVersionInvalidatesCache checks that incrementing a format's ChecksVersion replaces its cache entry, so
// that cached files are validated again. Table.Version must not change, because unfinished writes store it.
func TestChecksVersionInvalidatesCache(t *testing.T) {
	dir, cache := t.TempDir(), t.TempDir()
	parttest.Write(t, dir, example.Files...)
	_, oldVersion := readValues(t, dir, cache)
	oldEntries, _ := filepath.Glob(filepath.Join(cache, "twopart-*"))

	defer func(f format.Format) { *toy.Format = f }(*toy.Format)
	toy.Format.ChecksVersion++
	if _, version := readValues(t, dir, cache); version != oldVersion {
		t.Errorf("the table's version is %s, want %s", version, oldVersion)
	}
	entries, _ := filepath.Glob(filepath.Join(cache, "twopart-*"))
	if len(entries) != 1 || slices.Equal(entries, oldEntries) {
		t.Errorf("the cache has %q, want one entry that replaces %q", entries, oldEntries)
	}
}
