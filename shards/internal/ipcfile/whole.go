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
	within := func(field string) bool { return strings.HasPrefix(field, name+".") }
	return (w.All || slices.Contains(w.Only, name)) && !slices.Contains(w.Flat, name) &&
		!slices.ContainsFunc(w.Flat, within) && !slices.ContainsFunc(w.Named, within)
}

// topField records where a top-level schema field starts, both in the flattened column list and in a record batch.
type topField struct {
	name   string
	field  int // index of the field's first column in File.fields
	before counts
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

	index int // position among the top-level fields
	tops  []topField
}

// SetTrees takes one Tree per top-level field. For each Tree with a non-nil Read, it replaces the field's flattened
// columns with a single column of kind Value. That column's rows are empty in a batch; read them with
// Values.AppendNested.
func (f *File) SetTrees(trees []Tree) error {
	if len(trees) != len(f.tops) || f.unknown != nil {
		return fmt.Errorf("%w: cannot memory-map the Arrow file "+
			"because shardfeed does not recognize all columns in its schema", ErrEncoding)
	}
	end := len(f.fields)
	for i, t := range slices.Backward(trees) {
		begin := min(f.tops[i].field, end)
		t.index, t.tops = i, f.tops
		if t.Joined {
			f.fields = slices.Delete(f.fields, begin, end)
		} else if t.Read != nil && begin < end && f.fields[begin].column.rows == nil {
			c := Column{Field: batch.Field{Name: t.Name, Type: batch.Uint8, Shape: []int{-1}}, Kind: Value, tree: &t}
			f.fields = slices.Replace(f.fields, begin, end, field{name: t.Name, column: c})
		}
		end = begin
	}
	f.features.all = nil // see readSchema
	return nil
}

// locateValues locates the nested field's arrays in record batch r. Rows of the result must be read with
// Values.AppendNested.
func (t *Tree) values(r record) (v Values, err error) {
	nodes := Nodes{record: r, tops: t.tops}
	if err := nodes.MoveTo(t.index); err != nil {
		return v, err
	}
	v.convert().whole, err = t.Read(&nodes)
	v.Converted.nested = nodes.buffers
	return v, err
}

// Nodes iterates over the arrays of a record batch in depth-first order, with parents before their children.
type Nodes struct {
	record  record
	at      counts
	tops    []topField
	buffers [][]byte // all buffers that Next has returned
}

// MoveTo positions the iterator at the first array of the top-level field with the given index.
func (s *Nodes) MoveTo(field int) (err error) {
	s.at = s.tops[field].before
	if _, _, err = s.record.node(s.at.nodes, s.record.rows); err != nil {
		return err
	}
	s.at.buffers, err = s.record.buffersOf(s.at)
	return err
}

// Next returns the length, null count and n buffers of the next array. The first buffer is the validity bitmap.
func (s *Nodes) Next(n int) (length, nulls int, buffers [][]byte, err error) {
	all, missing, err := s.record.node(s.at.nodes, -1)
	buffers = make([][]byte, n)
	for i := 0; i < n && err == nil; i++ {
		buffers[i], err = s.record.buffer(s.at.buffers+i, "values")
	}
	if err == nil && missing > 0 && 8*int64(len(buffers[0])) < all {
		err = fmt.Errorf("malformed record batch: a validity bitmap of %d bytes is too small for %d values", len(buffers[0]), all)
	}
	s.at.nodes, s.at.buffers = s.at.nodes+1, s.at.buffers+n
	s.buffers = append(s.buffers, buffers...)
	return int(all), int(missing), buffers, err
}

// NextNullArray is like Next, but for an array of the null type, which has no buffers.
func (s *Nodes) NextOfNulls() (length int, err error) {
	all, _, err := s.record.node(s.at.nodes, -1)
	s.at.nodes++
	return int(all), err
}

// AppendNested appends the encoded row to the buffer and returns true if the column was created by SetTrees. For
// other columns it returns false. It panics if the row is malformed, so call it inside Guard.
func (v *Values) AddWhole(to *value.Buffer, row int) bool {
	if v.Converted == nil || v.Converted.whole == nil {
		return false
	}
	v.Converted.whole(to, row)
	return true
}
