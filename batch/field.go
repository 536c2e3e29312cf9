package batch

import (
	"fmt"
	"math"
	"slices"
)

// Field describes a column: its name, the type of its values and the shape of a
// row. Without a shape, a row is a single value.
//
// If the first dimension is -1, the column is ragged: the length of its rows
// varies, as with text, tokens or compressed images.
type Field struct {
	Name  string `json:"name"`
	Type  Type   `json:"type"`
	Shape []int  `json:"shape,omitempty"`
}

// Ragged reports whether the column has variable-length rows.
func (f Field) Ragged() bool { return len(f.Shape) > 0 && f.Shape[0] < 0 }

// Item returns the field without its first dimension. It describes one item of a row. For example,
// a row of shape [5 3] has 5 items of shape [3], and 15 values.
func (f Field) Item() Field {
	if len(f.Shape) > 0 {
		f.Shape = f.Shape[1:]
	}
	return f
}

// Values returns the number of values in a row, or 0 if the column is ragged.
func (f Field) Values() int {
	if f.Ragged() {
		return 0
	}
	n := 1
	for _, d := range f.Shape {
		n *= d
	}
	return n
}

// RowBytes returns the size of a row in bytes, or 0 if the column is ragged.
func (f Field) RowBytes() int { return f.Values() * f.Type.Size() }

// Equal reports whether f and g have the same name, type and shape.
func (f Field) Equal(g Field) bool {
	return f.Name == g.Name && f.Type == g.Type && slices.Equal(f.Shape, g.Shape)
}

// String formats the field's name, type and shape, for example "image uint8[28 28]".
func (f Field) String() string {
	if len(f.Shape) == 0 {
		return fmt.Sprintf("%s %v", f.Name, f.Type)
	}
	return fmt.Sprintf("%s %v%v", f.Name, f.Type, f.Shape)
}

// validate returns an error if the field's name, type or shape is invalid, or if the size of a row would overflow an
// int.
func (f Field) validate() error {
	if f.Name == "" {
		return fmt.Errorf("batch: column name must not be empty")
	}
	rowBytes := f.Type.Size() // multiplied by each dimension below
	if rowBytes == 0 {
		return fmt.Errorf("batch: column %s has a missing or invalid type", f.Name)
	}
	fixedDimensions := f.Shape
	if len(f.Shape) > 0 && f.Shape[0] == -1 { // ragged; any other negative dimension is rejected below
		fixedDimensions = f.Shape[1:]
	}
	for _, d := range fixedDimensions {
		overflows := d > 0 && rowBytes > math.MaxInt/d
		if d < 0 || overflows {
			return fmt.Errorf("batch: column %s: invalid shape %v: a dimension is negative or too large", f.Name, f.Shape)
		}
		rowBytes *= d
	}
	return nil
}
