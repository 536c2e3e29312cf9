package storagetest

import (
	"math/rand/v2"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/storage/write"
)

// Table is an in-memory table of random values. Tests write it to shards, and use it as the expected result when
// reading them.
type Table struct {
	Fields  []batch.Field
	Rows    int
	Columns [][]byte
	Ends    [][]int // for variable-length columns, the byte offset in columns at which each row ends
}

// ValueBytes returns the raw bytes of the value at the given column and row.
func (t Table) ValueBytes(column, row int) []byte {
	n := t.Fields[column].RowBytes()
	begin, end := row*n, (row+1)*n
	if ends := t.Ends[column]; ends != nil {
		end = ends[row]
		if row > 0 {
			begin = ends[row-1]
		}
	}
	return t.Columns[column][begin:end]
}

// AllRows returns a copy of the whole table as batch columns.
func (t Table) AllRows() []batch.Column { return t.Slice(0, t.Rows) }

// Slice returns a copy of the rows in [first, end) as batch columns.
func (t Table) Slice(first, end int) (columns []batch.Column) {
	for i, f := range t.Fields {
		c := batch.Column{Field: f, Rows: end - first}
		if f.Ragged() {
			c.Offsets = []int32{0}
		}
		for row := first; row < end; row++ {
			c.Data = append(c.Data, t.ValueBytes(i, row)...)
			if f.Ragged() {
				c.Offsets = append(c.Offsets, int32(len(c.Data)/f.Item().RowBytes()))
			}
		}
		columns = append(columns, c)
	}
	return columns
}

// Write writes the table as shard files to a new temporary directory, and returns its path.
func (t Table) Write(tb testing.TB, rowsPerShard, rowsPerBatch int) string {
	tb.Helper()
	dir := slashpath.Join(tb.TempDir(), "shards")
	w, err := write.Create(dir, write.WriterConfig{RowsPerShard: rowsPerShard, RowsPerBatch: rowsPerBatch})
	if err != nil {
		tb.Fatal(err)
	}
	defer w.Abort()
	if err := w.Write(t.AllRows()...); err != nil {
		tb.Fatal(err)
	}
	if err := w.Close(); err != nil {
		tb.Fatal(err)
	}
	return dir
}

// NewRandomTable returns a table with the given fields, filled with pseudorandom bytes. The row count determines the
// seed.
func NewRandomTable(rows int, fields ...batch.Field) Table {
	t := Table{Fields: fields, Rows: rows}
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
		t.Columns, t.Ends = append(t.Columns, column), append(t.Ends, ends)
	}
	return t
}

// NewRaggedTable returns a random table with an ID column and three variable-length columns.
func NewRaggedTable(rows int) Table {
	return NewRandomTable(rows, batch.Field{Name: "tokens", Type: batch.Int32, Shape: []int{-1}}, batch.Field{Name: "id", Type: batch.Int64},
		batch.Field{Name: "boxes", Type: batch.Float32, Shape: []int{-1, 2, 2}}, batch.Field{Name: "text", Type: batch.Uint8, Shape: []int{-1}})
}

// NewImageTable returns a random table of 3×5 images and integer labels.
func NewImageTable(rows int) Table {
	return NewRandomTable(rows, batch.Field{Name: "image", Type: batch.Uint8, Shape: []int{3, 5}}, batch.Field{Name: "label", Type: batch.Int32})
}
