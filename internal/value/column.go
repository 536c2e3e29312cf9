package value

import "github.com/shardfeed/shardfeed/batch"

// Nulls reports whether the n elements of a row that start at index first represent a single null number or null
// list.
type Nulls func(first, n int) bool

// Row appends row k of c. kind is the column's shards.Column.Kind. Fixed-shape rows become tensors, unless they
// contain nulls. null must be nil if the row contains no nulls.
func (b *Buffer) Row(c batch.Column, kind string, k int, null Nulls) {
	row, t, name := c.Row(k), c.Type, c.Type.String()
	if kind == "bool" {
		t, name = Bool, kind
	}
	switch {
	case kind == "value":
		*b = append(*b, row.Data...)
	case kind == "string":
		b.Add(Text, row.Data)
	case kind == "binary":
		b.Add(Bytes, row.Data)
	case kind == "image":
		b.Add(Image, row.Data)
	case kind == "json":
		b.Add(JSON, row.Data)
	case len(c.Shape) == 0:
		b.Typed(Number, t, row.Data)
	case c.Ragged():
		b.addList(row, t, 0, null)
	case null != nil:
		defer b.End(b.Begin(Fixed))
		b.addList(row, t, 0, null)
	default:
		defer b.End(b.Begin(Tensor))
		b.Text(name)
		b.Add(Bytes, row.Data)
		for _, n := range c.Shape {
			b.Int(int64(n))
		}
	}
}

// List appends all rows of items, a numeric or boolean column, as one list.
func (b *Buffer) List(items batch.Column, kind string) {
	if kind == "bool" {
		b.addList(items, Bool, 0, nil)
	} else {
		b.addList(items, items.Type, 0, nil)
	}
}

// Numbers appends data as nested lists of the given shape, or as a single number if shape is empty.
func (b *Buffer) Numbers(t batch.Type, shape []int, data []byte) {
	if len(shape) == 0 {
		b.Typed(Number, t, data)
		return
	}
	items := batch.Column{Field: batch.Field{Type: max(t, batch.Int8), Shape: shape[1:]}, Rows: shape[0], Data: data} // a boolean has the size of an int8
	b.addList(items, t, 0, nil)
}

// Null appends a null for a column whose shards.Column.Kind is kind.
func (b *Buffer) Null(kind string) {
	defer b.End(b.Begin(Null))
	switch kind {
	case "binary":
		*b = append(*b, byte(Bytes))
	case "json", "value":
		*b = append(*b, byte(List))
	}
}

// addList appends the rows of items as a possibly nested list with element type t. If null is not nil, it identifies
// the null items, and first is the element index at which to start querying it.
func (b *Buffer) addList(items batch.Column, t batch.Type, first int, null Nulls) {
	if len(items.Shape) == 0 && null == nil {
		b.Typed(Numbers, t, items.Data)
		return
	}
	defer b.End(b.Begin(List))
	for i, n := 0, items.Values(); i < items.Rows; i++ {
		switch {
		case null != nil && null(first+i*n, n):
			b.Add(Null, nil)
		case len(items.Shape) == 0:
			b.Typed(Number, t, items.Row(i).Data)
		default:
			b.addList(items.Row(i), t, first+i*n, null)
		}
	}
}
