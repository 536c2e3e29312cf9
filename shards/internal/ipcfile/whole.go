package ipcfile

import (
	"fmt"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/value"
)

// valueKey marks a column of the kind Value in the metadata of its field.
const valueKey = "shardfeed:value"

// Whole says which columns keep their values whole, instead of becoming the flat columns of
// batches. The zero Whole keeps none.
type Whole struct {
	All   bool
	Only  []string // the columns, unless All is set
	Flat  []string // these stay flat, and so do the structs around them
	Named []string // the structs around these stay flat
}

// Keeps reports whether a top-level column stays whole.
func (w Whole) Keeps(name string) bool {
	within := func(field string) bool { return strings.HasPrefix(field, name+".") }
	return (w.All || slices.Contains(w.Only, name)) && !slices.Contains(w.Flat, name) &&
		!slices.ContainsFunc(w.Flat, within) && !slices.ContainsFunc(w.Named, within)
}

// topField is the start of a top-level field.
type topField struct {
	name   string
	field  int // in File.fields
	before counts
}

// AddRow adds a row of a record batch. It panics if the row is malformed: see Guard.
type AddRow func(to *value.Buffer, row int)

// Tree reads a top-level field with all its nested types.
type Tree struct {
	Name string
	Read func(*Nodes) (AddRow, error) // finds the field in a record batch
	// Joined says that the tree of an earlier field reads this one too, so it gives no column.
	Joined bool

	index int // among the top-level fields
	tops  []topField
}

// SetTrees takes a tree for each top-level field, and replaces the columns of those whose Read
// isn't nil. In a batch, their rows are empty: Values.AddWhole reads them.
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

// values finds the field in a record batch.
func (t *Tree) values(r record) (v Values, err error) {
	nodes := Nodes{record: r, tops: t.tops}
	if err := nodes.MoveTo(t.index); err != nil {
		return v, err
	}
	v.convert().whole, err = t.Read(&nodes)
	v.Converted.nested = nodes.buffers
	return v, err
}

// Nodes are the arrays of a field in a record batch. Each comes before its children.
type Nodes struct {
	record  record
	at      counts
	tops    []topField
	buffers [][]byte // that Next has returned
}

// MoveTo goes to the first array of a top-level field.
func (s *Nodes) MoveTo(field int) (err error) {
	s.at = s.tops[field].before
	if _, _, err = s.record.node(s.at.nodes, s.record.rows); err != nil {
		return err
	}
	s.at.buffers, err = s.record.buffersOf(s.at)
	return err
}

// Next returns the next array, which has n buffers. The first is its validity bitmap.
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

// NextOfNulls is Next for an array of the type null, which has no buffers.
func (s *Nodes) NextOfNulls() (length int, err error) {
	all, _, err := s.record.node(s.at.nodes, -1)
	s.at.nodes++
	return int(all), err
}

// AddWhole adds a row of a column that SetTrees has made, and returns false for other columns.
// It panics if the row is malformed: see Guard.
func (v *Values) AddWhole(to *value.Buffer, row int) bool {
	if v.Converted == nil || v.Converted.whole == nil {
		return false
	}
	v.Converted.whole(to, row)
	return true
}
