package storagetest

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/apache/arrow/go/v15/arrow"
	"github.com/apache/arrow/go/v15/arrow/array"
	"github.com/apache/arrow/go/v15/arrow/ipc"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage"
)

// CheckSamples reads the given samples from s as one batch, and checks that they equal the corresponding rows in
// want.
func CheckSamples(tb testing.TB, s *storage.Table, want Table, samples ...int) {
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
		c := slices.IndexFunc(want.Fields, func(f batch.Field) bool { return f.Equal(field) })
		column, size := b.Column(field.Name), 0
		for k, sample := range samples {
			got := column.Row(k).Data
			if !bytes.Equal(got, want.ValueBytes(c, sample)) {
				tb.Fatalf("column %v, sample %d of %v: % x, want % x", field, sample, samples, got, want.ValueBytes(c, sample))
			}
			size += len(got)
		}
		if size != len(column.Data) {
			tb.Errorf("column %v: %d bytes for rows of %d", field, len(column.Data), size)
		}
	}
}

// ReadArrow reads the shards in dir with the Apache Arrow library. It returns their content and the row count of each
// record batch.
func ReadArrow(tb testing.TB, dir string, fields []batch.Field) (t Table, batches []int) {
	tb.Helper()
	t = NewRandomTable(0, fields...)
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
				before := len(t.Columns[i])
				t.Columns[i] = append(t.Columns[i], arrowValueBytes(record.Column(i))...)
				for k := range record.NumRows() {
					switch a := record.Column(i).(type) {
					case *array.Binary:
						t.Ends[i] = append(t.Ends[i], before+a.ValueOffset(int(k))+a.ValueLen(int(k)))
					case *array.List:
						_, end := a.ValueOffsets(int(k))
						t.Ends[i] = append(t.Ends[i], before+int(end)*f.Item().RowBytes())
					}
				}
			}
			t.Rows += int(record.NumRows())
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
