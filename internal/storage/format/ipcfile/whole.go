package ipcfile

import (
	"fmt"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/value"
)

// valueKey is the field metadata key that marks a column of kind Value.
const valueKey = "shardfeed:value"

// Whole specifies which columns keep their nested values whole, instead of being flattened into batch columns. The
// zero value flattens all columns. The type and field names are part of cache keys, and must not change.
type Whole struct {
	All   bool
	Only  []string // the columns to keep whole if All is not set
	Flat  []string // columns that are always flattened, along with their enclosing structs
	Named []string // fields selected by name, whose enclosing structs are flattened
}

// Keeps reports whether the named top-level column is kept whole instead of being flattened.
func (w Whole) Keeps(name string) bool {
	isChild := func(field string) bool { return strings.HasPrefix(field, name+".") }
	return (w.All || slices.Contains(w.Only, name)) && !slices.Contains(w.Flat, name) &&
		!slices.ContainsFunc(w.Flat, isChild) && !slices.ContainsFunc(w.Named, isChild)
}

// topField records where a top-level schema field starts, both in the flattened column list and in a record batch.
type topField struct {
	name        string
	firstColumn int // index of the field's first column in File.fields
	preceding   layoutCounts
}

// AddRow encodes one row of a record batch and appends it to the buffer. It panics if the row is malformed, so call
// it inside Guard.
type AddRow func(to *value.Buffer, row int)

// Tree reads a top-level field with all its nested types.
type Tree struct {
	Name string
	Read func(*Nodes) (AddRow, error) // locates the field in a record batch
	// Joined indicates that the Tree of an earlier field also reads this field, which therefore produces no column.
	Joined bool

	index     int // position among the top-level fields
	topFields []topField
}

// SetTrees takes one Tree per top-level field. For each Tree with a non-nil Read, it replaces the field's flattened
// columns with a single column of kind Value. That column's rows are empty in a batch; read them with
// Values.AppendNested.
func (f *File) SetTrees(trees []Tree) error {
	if len(trees) != len(f.topFields) || f.unknownTypeErr != nil {
		return fmt.Errorf("%w: cannot memory-map the Arrow file "+
			"because shardfeed does not recognize all columns in its schema", ErrEncoding)
	}
	end := len(f.fields)
	for i, t := range slices.Backward(trees) {
		begin := min(f.topFields[i].firstColumn, end)
		t.index, t.topFields = i, f.topFields
		if t.Joined {
			f.fields = slices.Delete(f.fields, begin, end)
		} else if t.Read != nil && begin < end && f.fields[begin].column.packedRows == nil {
			c := Column{Field: batch.Field{Name: t.Name, Type: batch.Uint8, Shape: []int{-1}}, Kind: Value, tree: &t}
			f.fields = slices.Replace(f.fields, begin, end, field{name: t.Name, column: c})
		}
		end = begin
	}
	f.features.parsed = nil // see readSchema
	return nil
}

// locateValues locates the nested field's arrays in record batch r. Rows of the result must be read with
// Values.AppendNested.
func (t *Tree) locateValues(r recordBatch) (v Values, err error) {
	nodes := Nodes{record: r, topFields: t.topFields}
	if err := nodes.MoveTo(t.index); err != nil {
		return v, err
	}
	v.ensureConversion().appendRow, err = t.Read(&nodes)
	v.Conversion.nestedBuffers = nodes.buffers
	return v, err
}

// Nodes iterates over the arrays of a record batch in depth-first order, with parents before their children.
type Nodes struct {
	record    recordBatch
	position  layoutCounts
	topFields []topField
	buffers   [][]byte // all buffers that Next has returned
}

// MoveTo positions the iterator at the first array of the top-level field with the given index.
func (s *Nodes) MoveTo(field int) (err error) {
	s.position = s.topFields[field].preceding
	if _, _, err = s.record.node(s.position.nodes, s.record.rows); err != nil {
		return err
	}
	s.position.buffers, err = s.record.countBuffers(s.position)
	return err
}

// Next returns the length, null count and n buffers of the next array. The first buffer is the validity bitmap.
func (s *Nodes) Next(n int) (length, nulls int, buffers [][]byte, err error) {
	arrayLen, nullCount, err := s.record.node(s.position.nodes, -1)
	buffers = make([][]byte, n)
	for i := 0; i < n && err == nil; i++ {
		buffers[i], err = s.record.buffer(s.position.buffers+i, "values")
	}
	if err == nil && nullCount > 0 && 8*int64(len(buffers[0])) < arrayLen {
		err = fmt.Errorf("malformed record batch: a validity bitmap of %d bytes is too small for %d values", len(buffers[0]), arrayLen)
	}
	s.position.nodes, s.position.buffers = s.position.nodes+1, s.position.buffers+n
	s.buffers = append(s.buffers, buffers...)
	return int(arrayLen), int(nullCount), buffers, err
}

// NextNullArray is like Next, but for an array of the null type, which has no buffers.
func (s *Nodes) NextNullArray() (length int, err error) {
	arrayLen, _, err := s.record.node(s.position.nodes, -1)
	s.position.nodes++
	return int(arrayLen), err
}

// AppendNested appends the encoded row to the buffer and returns true if the column was created by SetTrees. For
// other columns it returns false. It panics if the row is malformed, so call it inside Guard.
func (v *Values) AppendNested(to *value.Buffer, row int) bool {
	if v.Conversion == nil || v.Conversion.appendRow == nil {
		return false
	}
	v.Conversion.appendRow(to, row)
	return true
}
