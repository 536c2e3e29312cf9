// Package storagetest contains the helpers that the tests of whole datasets share. Those tests are in the directories
// below it, by subject.
package storagetest

import (
	"crypto/sha256"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/encoding/stabletext"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storage/write"
)

// ReadInt64Column reads the given rows from table, and returns the values in the named column as int64.
func ReadInt64Column(t *testing.T, table *storage.Table, column string, rows ...int) []int64 {
	t.Helper()
	b, err := table.Read(t.Context(), batch.Step{Samples: rows})
	if err != nil {
		t.Fatal(err)
	}
	defer b.Release()
	return batch.Append[int64](nil, b.Column(column))
}

// CopyRowsToShards copies the given rows of a table into new shard files, seven rows per call to Writer.Copy, and
// returns the output directory.
func CopyRowsToShards(t *testing.T, from *storage.Table, rows []int, perShard int) (dir string) {
	t.Helper()
	dir = filepath.Join(t.TempDir(), "copy")
	w, err := write.Create(dir, write.WriterConfig{RowsPerShard: perShard})
	if err != nil {
		t.Fatal(err)
	}
	defer w.Abort()
	for i, samples := range slices.Collect(slices.Chunk(rows, 7)) {
		if err := w.Copy(t.Context(), from, batch.Step{Index: i, Samples: samples}); err != nil {
			t.Fatal(err)
		}
	}
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	return dir
}

// FormatRow returns the value and the null flag of each column in a row, as text for comparisons. Columns listed in
// filled are reported as non-null, because Options.Fill has replaced their nulls.
func FormatRow(t *testing.T, table *storage.Table, row int, filled map[string]float64) (text string) {
	t.Helper()
	b, err := table.Read(t.Context(), batch.Step{Samples: []int{row}})
	if err != nil {
		t.Fatal(err)
	}
	defer b.Release()
	for i, f := range table.Fields() {
		_, fill := filled[f.Name]
		text += fmt.Sprintln(b.Layout.At(b.Slab, i).Data, !fill && table.Null(i, row))
	}
	return text
}

// ReadIntegers returns the values of a column.
func ReadIntegers(t *testing.T, path string, opts storage.Options, column string) []int {
	t.Helper()
	table, err := storage.Open(path, QuietOptions(t, opts))
	if err != nil {
		t.Fatal(err)
	}
	defer table.Close()
	b, err := table.Read(t.Context(), AllRowsStep(table))
	if err != nil {
		t.Fatal(err)
	}
	defer b.Release()
	return batch.Append([]int(nil), b.Column(column))
}

// CheckIDXRows reads the samples of step from table, and checks that they contain the values that WriteIDXFiles
// wrote.
func CheckIDXRows(t *testing.T, table *storage.Table, step batch.Step) {
	t.Helper()
	b, err := table.Read(t.Context(), step)
	if err != nil {
		t.Fatal(err)
	}
	defer b.Release()
	values := batch.View[int32](b.Column("value"))
	for i, sample := range step.Samples {
		if values[2*i] != int32(sample) || values[2*i+1] != int32(-sample) {
			t.Fatalf("row %d of the batch has the values %v, want those of sample %d", i, values[2*i:2*i+2], sample)
		}
	}
}

// ReadLabeled returns the label and the first bytes of each image at path, and the warnings and error as one text.
func ReadLabeled(t *testing.T, path string) (rows []string, messages string) {
	var warnings []string
	table, err := storage.Open(path, storage.Options{Cache: t.TempDir(), Nulls: true, Warn: func(message string) { warnings = append(warnings, message) }})
	var b *batch.Batch
	if err == nil {
		defer table.Close()
		b, err = table.Read(t.Context(), AllRowsStep(table))
	}
	if err != nil {
		return nil, strings.Join(append(warnings, err.Error()), "\n")
	}
	defer b.Release()
	rows = make([]string, b.Rows())
	has := func(name string) bool {
		return slices.ContainsFunc(b.Layout.Fields(), func(f batch.Field) bool { return f.Name == name })
	}
	if has("label") && has("image") {
		for i, label := range batch.View[int64](b.Column("label")) {
			rows[i] = fmt.Sprintf("%d %q", label, strings.TrimRight(string(b.Column("image").Row(i).Data), "."))
		}
	}
	return rows, strings.Join(warnings, "\n")
}

// CheckRefused checks that opening path fails with an error that contains want.
func CheckRefused(t *testing.T, path string, opts storage.Options, want string) {
	t.Helper()
	if table, err := storage.Open(path, opts); err == nil {
		table.Close()
		t.Errorf("%s opened, want an error with %q", path, want)
	} else if !strings.Contains(err.Error(), want) {
		t.Errorf("%s: got the error %q, want %q", path, err, want)
	}
}

// OpenMedia opens the dataset at path with nulls allowed and warnings discarded. The table is closed at the end of
// the test.
func OpenMedia(t *testing.T, path string, opts storage.Options) *storage.Table {
	t.Helper()
	opts.Nulls, opts.Warn = true, func(string) {}
	table, err := storage.Open(path, opts)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { table.Close() })
	return table
}

// MustOpen opens the dataset at path, and fails the test on error. The table is closed at the end of the test.
func MustOpen(tb testing.TB, path string, opts storage.Options) *storage.Table {
	tb.Helper()
	s, err := storage.Open(path, opts)
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() {
		if err := s.Close(); err != nil {
			tb.Error(err)
		}
	})
	return s
}

// ReadAllWithWarnings reads all rows of the dataset at path. It returns the row count, the warnings and any error.
func ReadAllWithWarnings(t *testing.T, path string, opts storage.Options) (rows int, warnings []string, err error) {
	var mu sync.Mutex
	opts.Warn = func(message string) {
		mu.Lock()
		defer mu.Unlock()
		warnings = append(warnings, message)
	}
	if opts.Cache == "" {
		opts.Cache = t.TempDir()
	}
	table, err := storage.Open(path, opts)
	if err != nil {
		return 0, warnings, err
	}
	defer table.Close()
	b, err := table.Read(t.Context(), AllRowsStep(table))
	if err == nil {
		b.Release()
	}
	return table.Len(), warnings, err
}

// CheckWarning checks that reading the dataset at path returns the given number of rows, with exactly one warning
// that contains want. If want is empty, no warning is expected. It reads both directly and through an index, each
// with a cold and a warm cache.
func CheckWarning(t *testing.T, path string, opts storage.Options, rows int, want string) {
	t.Helper()
	index := WriteIndex(t, path, filepath.Join(t.TempDir(), "data.index"), opts)
	opts.Cache = t.TempDir()
	for _, path := range []string{path, path, index, index} {
		got, warnings, err := ReadAllWithWarnings(t, path, opts)
		if err != nil || got != rows || len(warnings) != min(1, len(want)) || !strings.Contains(strings.Join(warnings, ""), want) {
			t.Errorf("%s: got %d rows, %q and %v; want %d and %q", path, got, warnings, err, rows, want)
			return
		}
	}
}

// AllRowsStep returns a batch.Step that selects every row of s, in order.
func AllRowsStep(s *storage.Table) batch.Step {
	samples := make([]int, s.Len())
	for i := range samples {
		samples[i] = i
	}
	return batch.Step{Samples: samples}
}

// QuietOptions returns a copy of opts that discards warnings. If opts.Cache is empty, the copy uses a new temporary
// directory.
func QuietOptions(t *testing.T, opts storage.Options) storage.Options {
	if opts.Warn = func(string) {}; opts.Cache == "" {
		opts.Cache = t.TempDir()
	}
	return opts
}

// WriteIndex writes an index for the dataset at path to file, and returns file.
func WriteIndex(t *testing.T, path, file string, opts storage.Options) string {
	t.Helper()
	if complete, err := storage.WriteIndex(path, file, storage.IndexOptions{Options: QuietOptions(t, opts)}); err != nil || !complete {
		t.Fatalf("WriteIndex(%s) = %v, %v", path, complete, err)
	}
	return file
}

// SummarizeDataset reads the dataset at path, and returns a string for comparisons that contains its shard sizes, its
// schema and a hash of each column.
func SummarizeDataset(t *testing.T, path string, opts storage.Options) (string, error) {
	table, err := storage.Open(path, QuietOptions(t, opts))
	if err != nil {
		return "", err
	}
	defer table.Close()
	b, err := table.Read(t.Context(), AllRowsStep(table))
	if err != nil {
		return "", err
	}
	defer b.Release()
	text := fmt.Sprint(table.Rows(), table.Categories(), table.Paths())
	for i, c := range table.Columns() {
		values := b.Layout.At(b.Slab, i)
		text += stabletext.Sprintf("\n%v %s %q %v %.64x, SHA-256 %x", c.Field, c.Kind, c.Classes, values.Offsets, values.Data, sha256.Sum256(values.Data))
	}
	return text, nil
}

// CheckSameContent checks that each dataset in paths, opened with opts, has the same content as the dataset at
// wantPath, opened with wantOpts.
func CheckSameContent(t *testing.T, wantPath string, wantOpts storage.Options, opts storage.Options, paths ...string) {
	t.Helper()
	CheckSummary(t, MustSummarizeDataset(t, wantPath, wantOpts), opts, paths...)
}

// MustSummarizeDataset is like SummarizeDataset, but fails the test on error.
func MustSummarizeDataset(t *testing.T, path string, opts storage.Options) string {
	t.Helper()
	content, err := SummarizeDataset(t, path, opts)
	if err != nil {
		t.Fatal(err)
	}
	return content
}

// CheckSummary checks that SummarizeDataset returns want for each path.
func CheckSummary(t *testing.T, want string, opts storage.Options, paths ...string) {
	t.Helper()
	for _, path := range paths {
		if got, err := SummarizeDataset(t, path, opts); err != nil || got != want {
			t.Errorf("%s, whole %v: got %v\n%.600s\nwant\n%.600s", path, opts.Whole, err, got, want)
		}
	}
}

// ReadTextColumn returns the values of a column, joined by spaces.
func ReadTextColumn(t *testing.T, path, column string, opts storage.Options) string {
	t.Helper()
	opts.Cache, opts.Columns, opts.Warn = t.TempDir(), []string{column}, func(string) {}
	table, err := storage.Open(path, opts)
	if err != nil {
		t.Fatal(err)
	}
	defer table.Close()
	var values []string
	for row := range table.Len() {
		b, err := table.Read(t.Context(), batch.Step{Samples: []int{row}})
		if err != nil {
			t.Fatal(err)
		}
		values = append(values, string(b.Column(column).Data))
		b.Release()
	}
	return strings.Join(values, " ")
}
