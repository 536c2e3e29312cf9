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
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
	"github.com/shardfeed/shardfeed/internal/value"
)

// Column holds the type of one column and its values for a range of rows. Text, bytes, images and JSON are stored as
// ragged (variable-length) columns of uint8, and booleans as columns of uint8.
type Column struct {
	batch.Column
	Kind    ipcfile.Kind  // "" if all rows are null
	Unit    time.Duration // the unit of time values, or 0 for other types
	Classes []string      // the class names, if the values are class indices
	// Null marks the null rows, or is nil if there are none. A null row is stored as zeros, or is empty if the column
	// is ragged.
	Null []bool
	// NullValues marks the null items within lists, which are stored as zeros. It is nil if there are none.
	NullValues []bool

	// If Dictionary is set, row i has the value with the index Indices[i] in it, and Data is empty. Only [Column.Codes]
	// reads such a column, so a format may return one only if [Set.IsCoded] allows it.
	Dictionary *Dictionary
	Indices    []int32

	Spelling  Spelling         // which texts get the same category or hash code
	Encodings traits.Encodings // which values had a different type in the file, such as decimal
	Keys      []Key            // the JSON keys of the whole block or table; see KeysOf

	Path  []string // the field path, if the column is a struct field; see ipcfile.Paths
	Index bool     // whether the column is the index of a pandas DataFrame
	Photo bool     // whether the column's images come from class directories, as in ImageFolder
	// OneLength indicates that the column holds variable-length lists that happen to be equally long.
	OneLength bool
	// LooseUnit indicates that Unit comes from the file's metadata, not from the column's type. The same column may
	// then hold plain numbers in other files, and in indexes that store no unit.
	LooseUnit bool
	// Blank indicates that the column has the kind ipcfile.Bytes only because all its values are empty. The same column
	// may then hold images or text in other files. In a hashed column, it indicates that all rows are null.
	Blank bool
	// Unsure is set in Part.Columns if reading the rows may show that the column needs a different type.
	Unsure bool
	// Fault is the error message if the column cannot be read. Note is a warning that its values were altered, for
	// example rounded. Both are reported only if the user selects the column.
	Fault, Note string
	// PassageEnds is set in every column of a block that combines several segments (runs of lines) of a text file. It
	// lists the row at which each segment ends. Shard boundaries are placed as if each segment were a separate block.
	PassageEnds []int

	// Exact indicates that converting the column's lists to JSON must preserve NaN, and distinguish 1.0 from 1.
	Exact bool

	nullLists *nullLists // see WithNullLists
}

// String describes the column's type for error messages.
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

// UnreadableColumn returns a placeholder for a column that cannot be read. It has n null rows, and the text of cause
// as its Fault.
func UnreadableColumn(name string, n int, cause error) Column {
	c := Nulls(name, n)
	c.Fault = cause.Error()
	return c
}

// IsAllNull reports whether c is readable and has rows, all of which are null.
func (c Column) IsAllNull() bool {
	return c.Fault == "" && len(c.Null) > 0 && !slices.Contains(c.Null, false)
}

// Refs reports whether the rows contain references to byte ranges in a file, instead of the bytes themselves. See
// [Ref].
func (c Column) Refs() bool {
	return c.Field.Type == batch.Int64 && (c.Kind == ipcfile.Image || c.Kind == ipcfile.Bytes)
}

// Empty returns a column with the same name and type as c, but no rows.
func (c Column) Empty() Column {
	return Column{
		Column:    batch.Column{Field: c.Field},
		Kind:      c.Kind,
		Unit:      c.Unit,
		Classes:   c.Classes,
		Path:      c.Path,
		Index:     c.Index,
		Photo:     c.Photo,
		OneLength: c.OneLength,
		LooseUnit: c.LooseUnit,
		Blank:     c.Blank,
		Unsure:    c.Unsure,
		Fault:     c.Fault,
		Exact:     c.Exact,
		Encodings: c.Encodings,
	}
}

// WithoutLooseUnit returns c without its time unit if that unit comes only from file metadata. See Column.LooseUnit.
func (c Column) WithoutLooseUnit() Column {
	if c.LooseUnit {
		c.Unit = 0
		c.LooseUnit = false
	}
	return c
}

// Merge returns an empty column whose type can represent the values of both a and b: a wider numeric type,
// variable-length lists, or JSON for lists of different types. It fails if the types are incompatible.
func Merge(a, b Column) (Column, error) {
	bothTyped := a.Kind != "" && b.Kind != ""
	if a.Encodings.HashConflicts(b.Encodings) {
		return a, fmt.Errorf("column %q has the types %s and %s; write all files with the same type", a.Name, a.Encodings.Hash(), b.Encodings.Hash())
	}
	if bothTyped && !a.hasOnlyEmptyLists() && !b.hasOnlyEmptyLists() {
		a.Encodings = a.Encodings.Merge(b.Encodings)
	}
	if bothTyped && (a.Unit == 0 || b.Unit == 0) {
		a, b = a.WithoutLooseUnit(), b.WithoutLooseUnit()
	}
	switch {
	case a.Kind == "":
		return b.Empty(), nil
	case b.Kind == "" || b.isUntypedCodes():
		return a.Empty(), nil
	case a.isUntypedCodes():
		return b.Empty(), nil
	case a.Kind == b.Kind && b.Refs(): // a has no rows yet, so it still has the type used in batches
		return b.Empty(), nil
	case a.hasOnlyEmptyLists() && (b.hasOnlyEmptyLists() || b.IsList()):
		return b.Empty(), nil
	case b.hasOnlyEmptyLists() && a.IsList():
		return a.Empty(), nil
	case a.Kind == ipcfile.Value && b.canMergeWithValue():
		return a.Empty(), nil
	case b.Kind == ipcfile.Value && a.canMergeWithValue():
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
	to.Blank = a.Blank && b.Blank
	to.Field.Type = promoteTypes(a.Field.Type, b.Field.Type)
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

// MergeInferred is like Merge for columns whose types were inferred from their values. It allows more conversions,
// because Part.Typed can read the values again as another type: numbers as text, and scalars as lists.
func MergeInferred(a, b Column) (Column, error) {
	to, err := Merge(a, b)
	if err == nil {
		return to, nil
	}
	if a.Blank && (b.Kind == ipcfile.Image || b.Kind == ipcfile.Text) {
		return b.Empty(), nil
	} else if b.Blank && (a.Kind == ipcfile.Image || a.Kind == ipcfile.Text) {
		return a.Empty(), nil
	}
	to.Blank = false
	for _, kind := range []ipcfile.Kind{ipcfile.JSON, ipcfile.Bytes, ipcfile.Image, ipcfile.Text} {
		if a.Kind == kind || b.Kind == kind {
			if kind == ipcfile.Image { // a mix of images and text becomes bytes
				kind = ipcfile.Bytes
			}
			to.Field.Type = batch.Uint8
			to.Shape = Ragged
			to.Kind = kind
			return to, nil
		}
	}
	if a.Kind != b.Kind { // a mix of booleans and numbers becomes text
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

// IsList reports whether the rows are variable-length lists of numbers, or JSON. JSON counts because lists of mixed
// types are stored as JSON.
func (c Column) IsList() bool {
	return c.Kind == ipcfile.JSON || c.Kind == ipcfile.Number && c.Ragged()
}

// IsNested reports whether the rows are lists, tensors or JSON.
func (c Column) IsNested() bool {
	return c.Kind == ipcfile.JSON || c.Kind == ipcfile.Number && len(c.Shape) > 0
}

// hasNestedBools reports whether the rows are lists of lists of booleans.
func (c Column) hasNestedBools() bool { return c.Kind == ipcfile.Bool && len(c.Shape) > 1 }

// canMergeWithValue reports whether c can be merged with a column of kind ipcfile.Value, which is how other files may
// represent the same column.
func (c Column) canMergeWithValue() bool {
	return c.IsNested() || c.Kind == ipcfile.Image || c.Kind == ipcfile.Bool && len(c.Shape) > 0
}

// hasOnlyEmptyLists reports whether every row is an empty list, in which case c is compatible with any list type.
func (c Column) hasOnlyEmptyLists() bool {
	return c.Kind == ipcfile.Number && len(c.Shape) == 1 && c.Shape[0] == 0
}

// promoteTypes returns the smallest numeric type that can represent the values of both a and b. A mix of integers and
// floats, or of signed integers and uint64, becomes float64, which rounds integers above 2⁵³.
func promoteTypes(a, b batch.Type) batch.Type {
	group := func(t batch.Type) int { // signed, unsigned or floating-point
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

// As converts c to the type of target, which must be a result of Merge.
func (c Column) As(target Column) Column {
	if c.HasNullLists() && (target.Kind == ipcfile.JSON || target.Kind == ipcfile.Value) {
		c = c.nullLists.json
	} else if c.isUntypedCodes() {
		c = Nulls(c.Name, c.Rows)
	}
	if c.Kind == "" {
		c.Field.Type = target.Field.Type
		if target.Ragged() {
			c.Offsets = make([]int32, c.Rows+1)
		} else {
			c.Data = make([]byte, c.Rows*target.RowBytes())
		}
	}
	encodes := target.Kind == ipcfile.Value && c.Kind != ipcfile.Value && c.Kind != ""
	if target.Ragged() && c.Offsets == nil && !encodes {
		c.Offsets = make([]int32, c.Rows+1)
		for i := range c.Offsets {
			c.Offsets[i] = int32(i * c.Shape[0])
		}
	}
	if target.Kind == ipcfile.JSON && (c.Kind == ipcfile.Number || c.hasNestedBools()) {
		c.Column, c.NullValues = listsAsJSON(c, c.Exact || target.Exact), nil
	} else if encodes {
		c.Column, c.NullValues = asValues(c), nil
	} else if c.Field.Type != target.Field.Type {
		c.Data = convert(c.Column, target.Field.Type)
	}
	c.Field = target.Field
	c.Kind = target.Kind
	c.Unit = target.Unit
	c.LooseUnit = target.LooseUnit
	c.Classes = target.Classes
	return c
}

// convert converts the numbers in c to the given type, and returns their raw bytes.
func convert(c batch.Column, to batch.Type) []byte {
	switch to {
	case batch.Int8:
		return convertTo[int8](c)
	case batch.Uint8:
		return convertTo[uint8](c)
	case batch.Int16:
		return convertTo[int16](c)
	case batch.Int32:
		return convertTo[int32](c)
	case batch.Int64:
		return convertTo[int64](c)
	case batch.Uint16:
		return convertTo[uint16](c)
	case batch.Uint32:
		return convertTo[uint32](c)
	case batch.Uint64:
		return convertTo[uint64](c)
	case batch.Float32:
		return convertTo[float32](c)
	}
	return convertTo[float64](c)
}

func convertTo[T batch.Element](c batch.Column) []byte {
	return batch.Values("", batch.Append([]T(nil), c)).Data
}

// listsAsJSON encodes each row of c, a list of numbers or booleans, as JSON. Null rows stay empty. If exact is set,
// NaN and infinities are preserved, and 1.0 stays distinct from 1.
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

// appendList appends list, which may be nested, to dst as a JSON array. NaN and infinities become null unless exact
// is set. *null is nil or holds a null flag for each value, and is advanced past the values written.
func appendList(dst []byte, list batch.Column, null *[]bool, exact bool) []byte {
	dst = append(dst, '[')
	for i := range list.Rows {
		if i > 0 {
			dst = append(dst, ',')
		}
		if len(list.Shape) == 0 && *null != nil {
			isNull := (*null)[0]
			*null = (*null)[1:]
			if isNull {
				dst = append(dst, "null"...)
				continue
			}
		}
		switch item := list.Row(i); {
		case len(list.Shape) > 0:
			dst = appendList(dst, item, null, exact)
		case list.Bool:
			dst = strconv.AppendBool(dst, item.Data[0] != 0)
		case list.Type == batch.Uint64:
			dst = strconv.AppendUint(dst, batch.Append[uint64](nil, item)[0], 10)
		case list.Type < batch.Float16:
			dst = strconv.AppendInt(dst, batch.Append[int64](nil, item)[0], 10)
		case exact:
			dst = strconv.AppendFloat(dst, batch.Append[float64](nil, item)[0], 'e', -1, 64)
		default:
			text, err := json.Marshal(batch.Append[float64](nil, item)[0])
			if err != nil {
				text = []byte("null")
			}
			dst = append(dst, text...)
		}
	}
	return append(dst, ']')
}

// NumberColumn returns an empty numeric column. If shape begins with -1, the rows are variable-length lists.
func NumberColumn(name string, typ batch.Type, shape ...int) Column {
	return Column{Column: batch.Column{Field: batch.Field{Name: name, Type: typ, Shape: shape}}, Kind: ipcfile.Number}
}

// BytesColumn returns an empty column for text, bytes, images or JSON, depending on kind.
func BytesColumn(name string, kind ipcfile.Kind) Column {
	return Column{Column: batch.Column{Field: batch.Field{Name: name, Type: batch.Uint8, Shape: Ragged}}, Kind: kind}
}

// Value returns the value of the given row in a form that Rows.Set accepts. For a column of kind ipcfile.Value, it
// returns a value.Buffer instead.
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

// Ragged is the shape of a one-dimensional, variable-length column, such as text or bytes.
var Ragged = []int{-1}
