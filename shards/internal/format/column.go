package format

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/rows/traits"
	"github.com/shardfeed/shardfeed/internal/value"
	"github.com/shardfeed/shardfeed/shards/internal/ipcfile"
)

// Column is a column of some rows. Text, bytes, images and JSON are ragged columns of
// uint8, and booleans are columns of uint8.
type Column struct {
	batch.Column
	Kind    ipcfile.Kind  // "" if all rows are null
	Unit    time.Duration // of times, or 0 for other numbers
	Classes []string      // the names of the classes, if the column has their numbers
	// Null says which rows are null. Such a row is zero, or empty if the column is
	// ragged. It is nil if no row is null.
	Null []bool
	// NullValues says which values in lists are null, and zero. It is nil if none is.
	NullValues []bool

	Encodings traits.Encodings
	Keys      []Key // of the whole block or table: see KeysOf

	Path  []string // see ipcfile.Paths
	Index bool     // whether it is the index of a pandas DataFrame
	Photo bool     // see value.Meaning
	// OneLength says that its lists have one length only by chance.
	OneLength bool
	// LooseUnit says that only the metadata of the file has the Unit. The same column may then be plain
	// numbers in other files, and in the indexes of earlier releases.
	LooseUnit bool
	// Unsure is set in Part.Columns if some rows may need another type.
	Unsure bool
	// Fault says why the column can't be read, and Note how its values were changed. Only a
	// user who asks for the column gets the error or the warning.
	Fault, Note string
	// PassageEnds is set in all columns of a block that has several passages of a text file. It has
	// the row at which each ends. Shards end as if each passage were a block.
	PassageEnds []int

	// Exact says that lists that become JSON keep NaN, and keep 1.0 apart from 1.
	Exact bool

	nullLists *nullLists // see WithNullLists
}

// String returns the type of the column as errors show it.
func (c Column) String() string {
	if c.Kind == "" {
		return "null"
	}
	if c.Kind != ipcfile.Number && c.Kind != ipcfile.Bool {
		return string(c.Kind)
	}
	text := string(c.Kind)
	if c.Kind == ipcfile.Number {
		text = c.Type.String()
	}
	if len(c.Shape) > 0 {
		text += fmt.Sprint(c.Shape)
	}
	if c.Unit != 0 {
		text += fmt.Sprintf(" (times in %s)", cmp.Or(unitNames[c.Unit], c.Unit.String()))
	}
	if len(c.Classes) > 0 {
		text += fmt.Sprintf(" (%d classes)", len(c.Classes))
	}
	return text
}

var unitNames = map[time.Duration]string{
	time.Nanosecond:  "nanoseconds",
	time.Microsecond: "microseconds",
	time.Millisecond: "milliseconds",
	time.Second:      "seconds",
	24 * time.Hour:   "days",
}

// Nulls returns a column whose n rows are all null.
func Nulls(name string, n int) Column {
	return Column{Column: batch.Column{Field: batch.Field{Name: name}, Rows: n}, Null: slices.Repeat([]bool{true}, n)}
}

// Faulty returns n rows of a column that can't be read. They are null.
func Faulty(name string, n int, why error) Column {
	c := Nulls(name, n)
	c.Fault = why.Error()
	return c
}

// Refs reports whether the rows are references: see Ref.
func (c Column) Refs() bool {
	return c.Field.Type == batch.Int64 && (c.Kind == ipcfile.Image || c.Kind == ipcfile.Bytes)
}

// Empty returns the column without its rows.
func (c Column) Empty() Column {
	return Column{Column: batch.Column{Field: c.Field}, Kind: c.Kind, Unit: c.Unit, Classes: c.Classes, Path: c.Path, Index: c.Index, Photo: c.Photo, OneLength: c.OneLength, LooseUnit: c.LooseUnit, Unsure: c.Unsure, Fault: c.Fault, Exact: c.Exact, Encodings: c.Encodings}
}

// WithoutLooseUnit returns the column as the type of its file describes it.
func (c Column) WithoutLooseUnit() Column {
	if c.LooseUnit {
		c.Unit = 0
		c.LooseUnit = false
	}
	return c
}

// Merge returns a type that holds the values of both columns: a wider number, lists of
// any length, or JSON for lists of different types. It fails if there is none.
func Merge(a, b Column) (Column, error) {
	if a.Kind != "" && b.Kind != "" && !a.empty() && !b.empty() {
		a.Encodings = a.Encodings.Merge(b.Encodings)
	}
	if a.Kind != "" && b.Kind != "" && (a.Unit == 0 || b.Unit == 0) {
		a, b = a.WithoutLooseUnit(), b.WithoutLooseUnit()
	}
	switch {
	case a.Kind == "":
		return b.Empty(), nil
	case b.Kind == "":
		return a.Empty(), nil
	case a.Kind == b.Kind && b.Refs(): // a has no rows yet, and the type of batches
		return b.Empty(), nil
	case a.empty() && (b.empty() || b.IsList()):
		return b.Empty(), nil
	case b.empty() && a.IsList():
		return a.Empty(), nil
	case a.Kind == ipcfile.Value && b.fitsValue():
		return a.Empty(), nil
	case b.Kind == ipcfile.Value && a.fitsValue():
		return b.Empty(), nil
	case a.Kind == ipcfile.JSON && b.hasNestedBools():
		return a.Empty(), nil
	case b.Kind == ipcfile.JSON && a.hasNestedBools():
		return b.Empty(), nil
	case a.IsList() && b.IsList() && !slices.Equal(a.Shape, b.Shape), a.Kind != b.Kind && a.IsNested() && b.IsNested():
		to := a.Empty()
		to.Field.Type = batch.Uint8
		to.Shape = Ragged
		to.Kind = ipcfile.JSON
		return to, nil
	case a.Kind != b.Kind || len(a.Shape) != len(b.Shape):
		return a, fmt.Errorf("column %q has incompatible types %v and %v; convert the data to a single type", a.Name, a, b)
	case (a.Unit == 0) != (b.Unit == 0):
		return a, fmt.Errorf("column %q contains time values in some files, but numbers in others; "+
			"convert the data to a single type", a.Name)
	case !slices.Equal(a.Classes, b.Classes):
		return a, fmt.Errorf("column %q has conflicting class names: %q and %q", a.Name, a.Classes, b.Classes)
	}
	to := a.Empty()
	to.Field.Type = wider(a.Field.Type, b.Field.Type)
	if a.Unit != b.Unit {
		to.Field.Type, to.Unit = batch.Int64, min(a.Unit, b.Unit)
	}
	if !slices.Equal(a.Shape, b.Shape) {
		if !slices.Equal(a.Shape[1:], b.Shape[1:]) {
			return a, fmt.Errorf("column %q has incompatible types %v and %v; nested lists must have the same length", a.Name, a, b)
		}
		to.Shape = append([]int{-1}, a.Shape[1:]...)
	}
	return to, nil
}

// MergeGuessed is Merge for columns of parts with the function Typed, which can read the
// values as another type: numbers as text, and single values as lists.
func MergeGuessed(a, b Column) (Column, error) {
	to, err := Merge(a, b)
	if err == nil {
		return to, nil
	}
	for _, kind := range []ipcfile.Kind{ipcfile.JSON, ipcfile.Bytes, ipcfile.Image, ipcfile.Text} {
		if a.Kind == kind || b.Kind == kind {
			if kind == ipcfile.Image { // and text
				kind = ipcfile.Bytes
			}
			to.Field.Type = batch.Uint8
			to.Shape = Ragged
			to.Kind = kind
			return to, nil
		}
	}
	if a.Kind != b.Kind { // booleans and numbers
		to.Field.Type = batch.Uint8
		to.Shape = Ragged
		to.Kind = ipcfile.Text
		return to, nil
	}
	if len(a.Shape) == 0 {
		a, b = b, a
	}
	b.Shape = a.Shape
	return Merge(a, b)
}

// IsList reports whether the rows are lists. Lists whose types differ become JSON.
func (c Column) IsList() bool {
	return c.Kind == ipcfile.JSON || c.Kind == ipcfile.Number && c.Ragged()
}

// IsNested reports whether the rows are lists, tensors or JSON.
func (c Column) IsNested() bool {
	return c.Kind == ipcfile.JSON || c.Kind == ipcfile.Number && len(c.Shape) > 0
}

// hasNestedBools reports whether the rows are lists of lists of booleans.
func (c Column) hasNestedBools() bool { return c.Kind == ipcfile.Bool && len(c.Shape) > 1 }

// fitsValue reports whether other files may have the column with the kind Value.
func (c Column) fitsValue() bool {
	return c.IsNested() || c.Kind == ipcfile.Image || c.Kind == ipcfile.Bool && len(c.Shape) > 0
}

// empty reports whether all rows are lists without items, which can become any lists.
func (c Column) empty() bool {
	return c.Kind == ipcfile.Number && len(c.Shape) == 1 && c.Shape[0] == 0
}

// wider returns the smallest type that holds the numbers of both types. Integers and
// fractions become float64, which rounds integers above 2⁵³.
func wider(a, b batch.Type) batch.Type {
	group := func(t batch.Type) int { // signed, unsigned, or with fractions
		return int(t-batch.Int8) / 4
	}
	if a > b {
		a, b = b, a
	}
	switch {
	case group(a) == group(b):
		return b
	case b < batch.Uint64:
		return max(a, b-batch.Uint8+batch.Int16) // a signed integer, twice as wide as b
	}
	return batch.Float64
}

// As returns the column with another type, which Merge has returned.
func (c Column) As(to Column) Column {
	if c.HasNullLists() && (to.Kind == ipcfile.JSON || to.Kind == ipcfile.Value) {
		c = c.nullLists.json
	}
	if c.Kind == "" {
		c.Field.Type = to.Field.Type
		if to.Ragged() {
			c.Offsets = make([]int32, c.Rows+1)
		} else {
			c.Data = make([]byte, c.Rows*to.RowBytes())
		}
	}
	encodes := to.Kind == ipcfile.Value && c.Kind != ipcfile.Value && c.Kind != ""
	if to.Ragged() && c.Offsets == nil && !encodes {
		c.Offsets = make([]int32, c.Rows+1)
		for i := range c.Offsets {
			c.Offsets[i] = int32(i * c.Shape[0])
		}
	}
	if to.Kind == ipcfile.JSON && (c.Kind == ipcfile.Number || c.hasNestedBools()) {
		c.Column, c.NullValues = listsAsJSON(c, c.Exact || to.Exact), nil
	} else if encodes {
		c.Column, c.NullValues = asValues(c), nil
	} else if c.Field.Type != to.Field.Type {
		c.Data = convert(c.Column, to.Field.Type)
	}
	c.Field = to.Field
	c.Kind = to.Kind
	c.Unit = to.Unit
	c.LooseUnit = to.LooseUnit
	c.Classes = to.Classes
	return c
}

// convert returns the numbers of a column as another type.
func convert(c batch.Column, to batch.Type) []byte {
	switch to {
	case batch.Int8:
		return converted[int8](c)
	case batch.Uint8:
		return converted[uint8](c)
	case batch.Int16:
		return converted[int16](c)
	case batch.Int32:
		return converted[int32](c)
	case batch.Int64:
		return converted[int64](c)
	case batch.Uint16:
		return converted[uint16](c)
	case batch.Uint32:
		return converted[uint32](c)
	case batch.Uint64:
		return converted[uint64](c)
	case batch.Float32:
		return converted[float32](c)
	}
	return converted[float64](c)
}

func converted[T batch.Element](c batch.Column) []byte {
	return batch.Values("", batch.Append([]T(nil), c)).Data
}

// listsAsJSON returns lists of numbers or booleans as JSON. Nulls stay empty.
func listsAsJSON(c Column, exact bool) batch.Column {
	to, null := batch.Column{Rows: c.Rows, Offsets: make([]int32, 1, c.Rows+1)}, c.NullValues
	c.Bool = c.Kind == ipcfile.Bool
	for i := range c.Rows {
		if c.Null == nil || !c.Null[i] {
			to.Data = appendList(to.Data, c.Row(i), &null, exact)
		} else if null != nil {
			null = null[c.Values():]
		}
		to.Offsets = append(to.Offsets, int32(len(to.Data)))
	}
	return to
}

// appendList appends a list of numbers, or of lists of them, as JSON. Numbers that JSON
// doesn't have become null, unless exact is set. It removes from null what it says about these
// values.
func appendList(to []byte, list batch.Column, null *[]bool, exact bool) []byte {
	to = append(to, '[')
	for i := range list.Rows {
		if i > 0 {
			to = append(to, ',')
		}
		if len(list.Shape) == 0 && *null != nil {
			is := (*null)[0]
			*null = (*null)[1:]
			if is {
				to = append(to, "null"...)
				continue
			}
		}
		switch item := list.Row(i); {
		case len(list.Shape) > 0:
			to = appendList(to, item, null, exact)
		case list.Bool:
			to = strconv.AppendBool(to, item.Data[0] != 0)
		case list.Type == batch.Uint64:
			to = strconv.AppendUint(to, batch.Append[uint64](nil, item)[0], 10)
		case list.Type < batch.Float16:
			to = strconv.AppendInt(to, batch.Append[int64](nil, item)[0], 10)
		case exact:
			to = strconv.AppendFloat(to, batch.Append[float64](nil, item)[0], 'e', -1, 64)
		default:
			text, err := json.Marshal(batch.Append[float64](nil, item)[0])
			if err != nil {
				text = []byte("null")
			}
			to = append(to, text...)
		}
	}
	return append(to, ']')
}

// NumberColumn returns a column of numbers, without rows. A shape that begins with -1 means lists.
func NumberColumn(name string, typ batch.Type, shape ...int) Column {
	return Column{Column: batch.Column{Field: batch.Field{Name: name, Type: typ, Shape: shape}}, Kind: ipcfile.Number}
}

// BytesColumn returns a column of text, bytes, images or JSON, without rows.
func BytesColumn(name string, kind ipcfile.Kind) Column {
	return Column{Column: batch.Column{Field: batch.Field{Name: name, Type: batch.Uint8, Shape: Ragged}}, Kind: kind}
}

// Value returns the value of a row for Rows.Set. That of a column of the kind Value is a value.Buffer.
func (c Column) Value(row int) any {
	if c.Null != nil && c.Null[row] || c.Kind == "" {
		return nil
	}
	items := c.Row(row)
	switch {
	case c.Kind == ipcfile.Text:
		return Text(items.Data)
	case c.Kind == ipcfile.JSON:
		return JSON(items.Data)
	case c.Kind == ipcfile.Value:
		return value.Buffer(items.Data)
	case c.Kind == ipcfile.Image:
		return Image(items.Data)
	case c.Kind == ipcfile.Bytes:
		return items.Data
	case c.Kind == ipcfile.Bool && len(c.Shape) == 0:
		return items.Data[0] != 0
	}
	return batch.Column{Field: c.Field, Rows: 1, Data: items.Data}
}

// Ragged is the shape of text and bytes.
var Ragged = []int{-1}
