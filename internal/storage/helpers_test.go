package storage_test

import (
	"archive/zip"
	"bytes"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/apache/arrow/go/v15/arrow"
	"github.com/apache/arrow/go/v15/arrow/array"
	"github.com/apache/arrow/go/v15/arrow/ipc"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/testsupport/long"
)

// testTable is an in-memory table of random values. Tests write it to shards, and use it as the expected result when
// reading them.
type testTable struct {
	fields  []batch.Field
	rows    int
	columns [][]byte
	ends    [][]int // for variable-length columns, the byte offset in columns at which each row ends
}

// newRandomTable returns a table with the given fields, filled with pseudorandom bytes. The row count determines the
// seed.
func newRandomTable(rows int, fields ...batch.Field) testTable {
	t := testTable{fields: fields, rows: rows}
	random := rand.NewChaCha8([32]byte{byte(rows)})
	for _, f := range fields {
		var ends []int
		size := rows * f.RowBytes()
		if f.Ragged() {
			for range rows {
				size += int(random.Uint64()%6) * f.Item().RowBytes()
				ends = append(ends, size)
			}
		}
		column := make([]byte, size)
		random.Read(column)
		t.columns, t.ends = append(t.columns, column), append(t.ends, ends)
	}
	return t
}

// newRaggedTable returns a random table with an ID column and three variable-length columns.
func newRaggedTable(rows int) testTable {
	return newRandomTable(rows, batch.Field{Name: "tokens", Type: batch.Int32, Shape: []int{-1}}, batch.Field{Name: "id", Type: batch.Int64},
		batch.Field{Name: "boxes", Type: batch.Float32, Shape: []int{-1, 2, 2}}, batch.Field{Name: "text", Type: batch.Uint8, Shape: []int{-1}})
}

// newImageTable returns a random table of 3×5 images and integer labels.
func newImageTable(rows int) testTable {
	return newRandomTable(rows, batch.Field{Name: "image", Type: batch.Uint8, Shape: []int{3, 5}}, batch.Field{Name: "label", Type: batch.Int32})
}

// valueBytes returns the raw bytes of the value at the given column and row.
func (t testTable) valueBytes(column, row int) []byte {
	n := t.fields[column].RowBytes()
	begin, end := row*n, (row+1)*n
	if ends := t.ends[column]; ends != nil {
		end = ends[row]
		if row > 0 {
			begin = ends[row-1]
		}
	}
	return t.columns[column][begin:end]
}

// allRows returns a copy of the whole table as batch columns.
func (t testTable) allRows() []batch.Column { return t.slice(0, t.rows) }

// slice returns a copy of the rows in [first, end) as batch columns.
func (t testTable) slice(first, end int) (columns []batch.Column) {
	for i, f := range t.fields {
		c := batch.Column{Field: f, Rows: end - first}
		if f.Ragged() {
			c.Offsets = []int32{0}
		}
		for row := first; row < end; row++ {
			c.Data = append(c.Data, t.valueBytes(i, row)...)
			if f.Ragged() {
				c.Offsets = append(c.Offsets, int32(len(c.Data)/f.Item().RowBytes()))
			}
		}
		columns = append(columns, c)
	}
	return columns
}

// write writes the table as shard files to a new temporary directory, and returns its path.
func (t testTable) write(tb testing.TB, rowsPerShard, rowsPerBatch int) string {
	tb.Helper()
	dir := slashpath.Join(tb.TempDir(), "shards")
	w, err := storage.Create(dir, storage.WriterConfig{RowsPerShard: rowsPerShard, RowsPerBatch: rowsPerBatch})
	if err != nil {
		tb.Fatal(err)
	}
	defer w.Abort()
	if err := w.Write(t.allRows()...); err != nil {
		tb.Fatal(err)
	}
	if err := w.Close(); err != nil {
		tb.Fatal(err)
	}
	return dir
}

// mustOpen opens the dataset at path, and fails the test on error. The table is closed at the end of the test.
func mustOpen(tb testing.TB, path string, opts storage.Options) *storage.Table {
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

// checkSamples reads the given samples from s as one batch, and checks that they equal the corresponding rows in
// want.
func checkSamples(tb testing.TB, s *storage.Table, want testTable, samples ...int) {
	tb.Helper()
	step := batch.Step{Epoch: 3, Index: 4, Samples: samples}
	b, err := s.Read(tb.Context(), step)
	if err != nil {
		tb.Fatalf("Read(%v): %v", samples, err)
	}
	defer b.Release()
	if b.Epoch != 3 || b.Index != 4 || !slices.Equal(b.Samples, samples) || b.Layout.Rows() != len(samples) {
		tb.Errorf("got step %+v with %d rows, want step %+v", b.Step, b.Layout.Rows(), step)
	}
	for _, field := range s.Fields() {
		c := slices.IndexFunc(want.fields, func(f batch.Field) bool { return f.Equal(field) })
		column, size := b.Column(field.Name), 0
		for k, sample := range samples {
			got := column.Row(k).Data
			if !bytes.Equal(got, want.valueBytes(c, sample)) {
				tb.Fatalf("column %v, sample %d of %v: % x, want % x", field, sample, samples, got, want.valueBytes(c, sample))
			}
			size += len(got)
		}
		if size != len(column.Data) {
			tb.Errorf("column %v: %d bytes for rows of %d", field, len(column.Data), size)
		}
	}
}

// readArrow reads the shards in dir with the Apache Arrow library. It returns their content and the row count of each
// record batch.
func readArrow(tb testing.TB, dir string, fields []batch.Field) (t testTable, batches []int) {
	tb.Helper()
	t = newRandomTable(0, fields...)
	names, err := filepath.Glob(filepath.Join(dir, "*.arrow"))
	if err != nil {
		tb.Fatal(err)
	}
	for _, name := range names {
		f, err := os.Open(name)
		if err != nil {
			tb.Fatal(err)
		}
		defer f.Close()
		r, err := ipc.NewFileReader(f)
		if err != nil {
			tb.Fatal(err)
		}
		defer r.Close()
		for k := range r.NumRecords() {
			record, err := r.RecordAt(k)
			if err != nil {
				tb.Fatal(err)
			}
			for i, f := range fields {
				if got, want := record.Schema().Field(i), arrowTypeName(f); got.Name != f.Name || got.Type.String() != want {
					tb.Fatalf("column %d is %v, want %s %s", i, got, f.Name, want)
				}
				before := len(t.columns[i])
				t.columns[i] = append(t.columns[i], arrowValueBytes(record.Column(i))...)
				for k := range record.NumRows() {
					switch a := record.Column(i).(type) {
					case *array.Binary:
						t.ends[i] = append(t.ends[i], before+a.ValueOffset(int(k))+a.ValueLen(int(k)))
					case *array.List:
						_, end := a.ValueOffsets(int(k))
						t.ends[i] = append(t.ends[i], before+int(end)*f.Item().RowBytes())
					}
				}
			}
			t.rows += int(record.NumRows())
			batches = append(batches, int(record.NumRows()))
			record.Release()
		}
	}
	return t, batches
}

// arrowTypeName returns the name that the Apache Arrow library uses for the type of f.
func arrowTypeName(f batch.Field) string {
	if f.Ragged() && f.Type == batch.Uint8 && len(f.Shape) == 1 {
		return "binary"
	}
	s := f.Type.String()
	for _, d := range slices.Backward(f.Shape) {
		if d < 0 {
			return fmt.Sprintf("list<item: %s, nullable>", s)
		}
		s = fmt.Sprintf("fixed_size_list<item: %s, nullable>[%d]", s, d)
	}
	return s
}

// arrowValueBytes returns the raw bytes of the values in an Arrow array, with nested lists flattened.
func arrowValueBytes(a arrow.Array) []byte {
	switch a := a.(type) {
	case array.ListLike:
		return arrowValueBytes(a.ListValues())
	case *array.Binary:
		return a.ValueBytes()
	}
	if a.Len() == 0 {
		return nil // an empty array may have no buffers
	}
	n := a.Len() * a.DataType().(arrow.FixedWidthDataType).Bytes()
	return a.Data().Buffers()[1].Bytes()[:n]
}

// longOrQuick returns full if the long tests are enabled, and quick otherwise. It also returns quick with -short, which
// CI passes when it uses the race detector.
func longOrQuick(t *testing.T, full, quick int) int {
	if testing.Short() {
		return quick
	}
	return long.Pick(t, full, quick)
}

// subsampleUnlessLong returns every third test case in the runs for which longOrQuick returns quick, and all cases
// otherwise. Use it when all cases exercise the same concurrent code, so that a subset is enough for the race detector.
func subsampleUnlessLong[T any](t *testing.T, cases []T) (subset []T) {
	stride := longOrQuick(t, 1, 3)
	for i := 0; i < len(cases); i += stride {
		subset = append(subset, cases[i])
	}
	return subset
}

// readAllWithWarnings reads all rows of the dataset at path. It returns the row count, the warnings and any error.
func readAllWithWarnings(t *testing.T, path string, opts storage.Options) (rows int, warnings []string, err error) {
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
	b, err := table.Read(t.Context(), allRowsStep(table))
	if err == nil {
		b.Release()
	}
	return table.Len(), warnings, err
}

// checkWarning checks that reading the dataset at path returns the given number of rows, with exactly one warning
// that contains want. If want is empty, no warning is expected. It reads both directly and through an index, each
// with a cold and a warm cache.
func checkWarning(t *testing.T, path string, opts storage.Options, rows int, want string) {
	t.Helper()
	index := writeIndex(t, path, filepath.Join(t.TempDir(), "data.index"), opts)
	opts.Cache = t.TempDir()
	for _, path := range []string{path, path, index, index} {
		got, warnings, err := readAllWithWarnings(t, path, opts)
		if err != nil || got != rows || len(warnings) != min(1, len(want)) || !strings.Contains(strings.Join(warnings, ""), want) {
			t.Errorf("%s: got %d rows, %q and %v; want %d and %q", path, got, warnings, err, rows, want)
			return
		}
	}
}

// listFilesRecursively returns the paths of all files under dir, relative to dir.
func listFilesRecursively(t *testing.T, dir string) (names []string) {
	err := fs.WalkDir(os.DirFS(dir), ".", func(name string, entry fs.DirEntry, err error) error {
		if err == nil && !entry.IsDir() {
			names = append(names, name)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return names
}

// writeZip writes files to a new zip archive, and returns its path. Empty content is replaced by fakeJPEG(name).
func writeZip(t *testing.T, files map[string]string) string {
	var archive bytes.Buffer
	z := zip.NewWriter(&archive)
	err := z.AddFS(os.DirFS(writeMediaFiles(t, files)))
	if err != nil {
		t.Fatal(err)
	}
	z.Close()
	return filepath.Join(writeFiles(t, t.TempDir(), map[string]string{"all.zip": archive.String()}), "all.zip")
}

// noSuchFile is the system's message for a missing file.
var noSuchFile = syscall.ENOENT.Error()
