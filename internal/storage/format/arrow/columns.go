package arrow

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/apache/arrow/go/v15/arrow"
	arrays "github.com/apache/arrow/go/v15/arrow/array"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
	"github.com/shardfeed/shardfeed/internal/storage/source"
	"github.com/shardfeed/shardfeed/internal/value"
)

// flatColumn describes how to extract one output column from Arrow arrays that may be nested. Each struct field
// becomes a separate column, even if the struct is inside a list.
type flatColumn struct {
	format.Column       // the column's type; inner list lengths are 0 in Shape while unknown
	path          []int // the index of the top-level field, then of each nested struct field

	numericDurations bool // whether durations are written to JSON as numbers
	asArrays         bool // whether JSON values are wrapped as {"$$arrays": value}

	encoder  *encoder // encodes the rows if the column's kind is ipcfile.Value
	key      *rowKey  // used instead of encoder for values written by shardfeed
	subfield []string // the path of the field to extract as JSON from the key's value, if any
	isWhole  bool     // whether the field is not flattened; an image without bytes is then empty, not null

	hasLargeIntegers bool // whether the values are integer decimals that float64 may round

	isCoded      bool  // see format.Set.IsCoded
	numItemCodes int64 // if the rows are lists of text that are hashed, the number of codes; otherwise 0
}

// nameColumns returns schema with a name for each top-level field that lacks one. See ipcfile.File.NameColumns.
func nameColumns(schema *arrow.Schema, hints *ipcfile.File) *arrow.Schema {
	if schema == nil || !schema.HasField("") {
		return schema
	}
	fields := schema.Fields()
	var written []string
	for _, field := range fields {
		written = append(written, field.Name)
	}
	for i, name := range hints.NameColumns(written) {
		fields[i].Name = name
	}
	return arrow.NewSchema(fields, new(schema.Metadata()))
}

// flatten returns the output columns for schema, expanding structs into one column per field unless n.Whole keeps
// them intact. hints provides the schema's metadata, such as class names.
func (n *File) flatten(schema *arrow.Schema, hints *ipcfile.File) (columns []flatColumn, err error) {
	names, index := map[string]int{}, hints.Index()
	keep := func(c flatColumn) {
		top := c.path[0]
		c.Path = hints.Paths()[c.Name]
		if c.Path == nil && len(c.path) > 1 {
			c.Path = pathNames(schema.Field(top), c.path[1:])
		}
		c.Index = slices.Contains(index, schema.Field(top).Name)
		c.OneLength = slices.Contains(hints.OneLength(), c.Name)
		c.Unsure = c.Unsure || c.Unit != 0 && n.HasInt96
		if name := n.unsupported[top]; name != "" {
			c.Column = format.UnreadableColumn(c.Name, 0, n.Err(fault.Optionf("column %q: type %s is unsupported; "+
				"convert the column, or select other columns with Options.Columns", c.Name, name)))
		}
		if i, ok := names[c.Name]; ok {
			columns[i].Column = format.UnreadableColumn(c.Name, 0, n.Err(fault.Optionf("duplicate column name %q; rename one of the "+
				"columns, or select other columns with Options.Columns", c.Name)))
		} else {
			names[c.Name], columns = len(columns), append(columns, c)
		}
	}
	allKeys := sync.OnceValues(func() (map[int]*rowKey, error) { return findRowKeys(hints, schema, ipcfile.Whole{All: true}, false) })
	var add func(name string, path []int, field arrow.Field) error
	add = func(name string, path []int, field arrow.Field) error {
		h, err := hints.Hints(name)
		m := itemMeaning(field)
		if err != nil || m.Hidden {
			return err
		}
		numHashCodes := n.numHashCodes(name)
		if m.AsJSON && (numHashCodes == 0 || !isTextList(field.Type)) {
			keys, err := allKeys()
			if k := keys[path[0]]; k != nil || err != nil {
				keep(flatColumn{
					Column:   format.BytesColumn(name, ipcfile.JSON).Empty(),
					path:     path,
					key:      k,
					asArrays: m.AsArrays,
					subfield: pathNames(schema.Field(path[0]), path[1:])[1:],
				})
				return err
			}
		}
		if m.AsBytes {
			h.Kind = ipcfile.Bytes
		}
		if fields := structFields(field.Type); len(fields) > 0 {
			isFileStruct := h.Kind != "" && isBytesAndPath(fields)
			for i, child := range fields {
				childName := name + "." + child.Name
				if isFileStruct {
					childName = name
				}
				if err := add(childName, append(slices.Clip(path), i), child); err != nil || isFileStruct {
					return err
				}
			}
			return nil
		}
		c := flatColumn{path: path, numericDurations: m.AsCount, isWhole: n.Whole.Keeps(schema.Field(path[0]).Name)}
		c.Name, c.Classes, c.Photo = name, h.Classes, hints.Meanings()[name].Photo
		c.setType(field, h, source.IsRemote(n.Name))
		if c.Encodings == nil {
			c.Encodings = hints.Encodings(name)
		}
		c.Encodings = c.Encodings.WithFormat(hints.Encodings(schema.Field(path[0]).Name).Format())
		if c.Unit == 0 && c.Kind == ipcfile.Number {
			c.Unit = hints.Unit(name)
		}
		if c.Unit == 0 && c.Type == batch.Int64 && h.Duration != 0 { // Parquet has no type for durations
			c.Unit = h.Duration
			c.LooseUnit = true
		}
		if numHashCodes > 0 {
			c.prepareHashing(field.Type, numHashCodes)
		}
		c.isCoded = n.Set != nil && n.Set.IsCoded(name)
		keep(c)
		return nil
	}
	keys, err := findRowKeys(hints, schema, n.Whole, n.ImageNames)
	if err != nil {
		return nil, err
	}
	for i, field := range schema.Fields() {
		if k := keys[i]; k != nil && i == k.members[0].index {
			c := flatColumn{Column: format.BytesColumn(k.name, ipcfile.Value).Empty(), path: []int{i}, key: k}
			if c.Classes, err = hints.Classes(k.name); err != nil {
				return nil, err
			}
			keep(c)
		}
		if keys[i] != nil || hints.Meanings()[field.Name].Exact {
			continue
		}
		c, whole, err := n.wholeColumn(i, field, hints)
		if err == nil && whole {
			keep(c)
		} else if err == nil {
			err = add(field.Name, []int{i}, field)
		}
		if err != nil {
			return nil, err
		}
	}
	if len(columns) == 0 {
		return nil, errors.New("the schema has no columns")
	}
	return columns, nil
}

// itemMeaning returns the value.Meaning annotation of field. A list field inherits the AsBytes and AsCount flags from
// its items.
func itemMeaning(field arrow.Field) value.Meaning {
	m := meaningOf(field)
	if list, ok := field.Type.(arrow.ListLikeType); ok {
		item := itemMeaning(list.ElemField())
		m.AsBytes = item.AsBytes
		m.AsCount = m.AsCount || item.AsCount
	}
	return m
}

// setType derives the column's type, shape and kind from an Arrow field and its metadata h. If isRemote is set, it
// does not request a scan for null inner lists, because that would download the file.
func (f *flatColumn) setType(field arrow.Field, h ipcfile.Hints, isRemote bool) {
	typ := field.Type
	hasFixedInnerLists := false // fixed-size inner lists can still be null
	for level := 0; ; level++ {
		list, ok := typ.(arrow.ListLikeType)
		if !ok || typ.ID() == arrow.MAP {
			break
		}
		size := 0
		if fixed, ok := typ.(*arrow.FixedSizeListType); ok {
			size = int(fixed.Len())
			hasFixedInnerLists = hasFixedInnerLists || level > 0
		} else if level < len(h.Sizes) {
			size = h.Sizes[level]
		}
		if size == 0 && level == 0 {
			size = -1
		}
		f.Shape, typ = append(f.Shape, size), list.Elem()
	}
	f.Type, f.Kind = valueType(typ)
	f.Unit = unitOf(typ)
	f.Encodings = encodingsOf(field.Type)
	name, _ := field.Metadata.GetValue(ipcfile.Extension)
	isTextOrBytes := f.Kind == ipcfile.Text || f.Kind == ipcfile.Bytes
	isNonNumericList := f.Shape != nil && (f.Kind == "" || isTextOrBytes)
	isJSONText := f.Kind == ipcfile.Text && name == ipcfile.JSONType
	switch {
	case f.Kind == "" && f.Shape == nil:
		return
	case f.Kind == ipcfile.JSON, isNonNumericList, isJSONText:
		f.Type, f.Kind = batch.Uint8, ipcfile.JSON
	case isTextOrBytes && h.Kind != "":
		f.Kind = h.Kind
	}
	if f.Kind != ipcfile.Number && f.Kind != ipcfile.Bool {
		f.Shape = format.Ragged
	}
	digits, ok := underlyingType(typ).(arrow.DecimalType)
	f.hasLargeIntegers = ok && digits.GetScale() == 0 && digits.GetPrecision() > floatDigits
	looksForNullLists := hasFixedInnerLists && len(f.Shape) > 1 && !isRemote
	f.Unsure = f.hasUnknownShape() || f.hasLargeIntegers || looksForNullLists
}

var numericTypes = map[arrow.Type]batch.Type{
	arrow.INT8: batch.Int8, arrow.INT16: batch.Int16, arrow.INT32: batch.Int32, arrow.INT64: batch.Int64,
	arrow.UINT8: batch.Uint8, arrow.UINT16: batch.Uint16, arrow.UINT32: batch.Uint32, arrow.UINT64: batch.Uint64,
	arrow.FLOAT16: batch.Float16, arrow.FLOAT32: batch.Float32, arrow.FLOAT64: batch.Float64,
	arrow.DATE32: batch.Int32, arrow.DATE64: batch.Int64, arrow.TIME32: batch.Int32, arrow.TIME64: batch.Int64,
	arrow.TIMESTAMP: batch.Int64, arrow.DURATION: batch.Int64, arrow.DECIMAL128: batch.Float64, arrow.DECIMAL256: batch.Float64,
}

// valueType maps an Arrow type to a column's element type and kind. Types without an equivalent map to JSON, and the
// null type maps to the empty kind.
func valueType(t arrow.DataType) (batch.Type, ipcfile.Kind) {
	switch t.ID() {
	case arrow.NULL:
		return 0, ""
	case arrow.DICTIONARY:
		return valueType(t.(*arrow.DictionaryType).ValueType)
	case arrow.RUN_END_ENCODED:
		return valueType(t.(*arrow.RunEndEncodedType).Encoded())
	case arrow.BOOL:
		return batch.Uint8, ipcfile.Bool
	case arrow.STRING, arrow.LARGE_STRING, arrow.STRING_VIEW:
		return batch.Uint8, ipcfile.Text
	case arrow.BINARY, arrow.LARGE_BINARY, arrow.BINARY_VIEW, arrow.FIXED_SIZE_BINARY:
		return batch.Uint8, ipcfile.Bytes
	}
	if number := numericTypes[t.ID()]; number != 0 {
		return number, ipcfile.Number
	}
	return batch.Uint8, ipcfile.JSON
}

// readColumns converts a block of Arrow arrays to the columns that flats describes. Columns that are not wanted are
// filled with nulls. buffers has one element per column, and is reused for the blocks of a part.
func readColumns(flats []flatColumn, arrays []arrow.Array, wanted format.Wanted, buffers []columnBuffers) (columns []format.Column, err error) {
	columns = make([]format.Column, len(flats))
	err = ipcfile.Guard(func() (err error) {
		skip := format.NullColumnFactory(arrays[0].Len())
		for i, f := range flats {
			if !wanted.Has(f.Name) {
				columns[i] = skip(f.Name)
			} else if columns[i], err = f.readBlock(arrays, &buffers[i]); err != nil {
				return err
			}
		}
		return nil
	})
	return columns, err
}

// columnBuffers holds what the blocks of one column share.
type columnBuffers struct {
	json       bytes.Buffer // for rows that are converted to JSON
	dictionary sharedDictionary
}

// readBlock is like read, but avoids expanding the dictionary of a column that becomes codes.
func (f *flatColumn) readBlock(columns []arrow.Array, buffers *columnBuffers) (format.Column, error) {
	if a, ok := columns[f.path[0]].(*arrays.Dictionary); ok && f.mayKeepDictionary() {
		return f.readIndices(a, &buffers.dictionary)
	}
	return f.read(columns, &buffers.json)
}

// findArray follows f.path from the top-level arrays in columns. It returns the column's array and a null flag for
// each row, or nil flags if no row is null.
func (f *flatColumn) findArray(columns []arrow.Array) (arrow.Array, []bool) {
	a := columns[f.path[0]]
	null := addNulls(nil, a)
	for _, i := range f.path[1:] {
		a = extractField(a, i)
		null = addNulls(null, a)
	}
	return a, null
}

// addNulls sets null[i] for each null element i of a, and returns the updated slice. If null is nil, it is allocated
// when needed.
func addNulls(null []bool, a arrow.Array) []bool {
	all := a.DataType().ID() == arrow.NULL
	bitmap, offset := a.NullBitmapBytes(), a.Data().Offset()
	if !all && (a.NullN() == 0 || len(bitmap) == 0) {
		return null
	}
	if null == nil && !all {
		null = make([]bool, a.Len())
		for i := range null { // branch-free, because nulls are hard to predict
			null[i] = bitmap[(offset+i)/8]>>((offset+i)%8)&1 == 0
		}
		return null
	}
	if null == nil {
		null = make([]bool, a.Len())
	}
	for i := range null {
		null[i] = null[i] || all || bitmap[(offset+i)/8]>>((offset+i)%8)&1 == 0
	}
	return null
}

// read extracts f's column from the top-level arrays of a block. The result may share memory with the arrays, or with
// jsonBuffer if the rows are converted to JSON.
func (f *flatColumn) read(columns []arrow.Array, jsonBuffer *bytes.Buffer) (format.Column, error) {
	if f.Fault != "" {
		return format.UnreadableColumn(f.Name, columns[0].Len(), errors.New(f.Fault)), nil
	}
	a, null := f.findArray(columns)
	c := f.Empty()
	c.Rows = a.Len()
	if f.key != nil && f.Kind == ipcfile.JSON {
		return f.key.readAsJSON(c, f.key.memberArrays(columns), f.subfield, f.asArrays)
	}
	if f.key != nil {
		members := f.key.memberArrays(columns)
		return format.Encode(c, func(to *value.Buffer, row int) { f.key.add(to, members, row) }), nil
	}
	if f.encoder != nil {
		return format.Encode(c, func(to *value.Buffer, row int) { f.encoder.add(to, a, row) }), nil
	}
	if f.isWhole && f.Kind == ipcfile.Image {
		null = addNulls(nil, columns[f.path[0]])
	}
	if _, kind := valueType(a.DataType()); f.Kind == ipcfile.JSON && kind != ipcfile.Text {
		return readAsJSON(c, a, null, f.numericDurations, jsonBuffer)
	}
	if f.Kind != ipcfile.Number && f.Kind != ipcfile.Bool || f.Shape == nil {
		return readValues(c, a, null)
	}
	c.Shape = slices.Clone(f.Shape) // parts are read concurrently
	items := a
	nulls := 0
	itemNull := null
	hasNullLists := false
	for level, size := range f.Shape {
		c.Shape[level] = max(size, 1)
		if size < 0 {
			c.Shape[level], c.Offsets = -1, make([]int32, 1, c.Rows+1)
		}
		var err error
		if items, err = listItems(items.(arrays.ListLike), itemNull, c.Shape[level], &c.Offsets); err != nil {
			return c, err
		}
		if items == nil {
			return readAsJSON(c, a, null, f.numericDurations, jsonBuffer)
		}
		placeholders := countTrue(itemNull) * max(c.Shape[level], 0) // the items that listItems inserts for null lists
		itemNull = addNulls(nil, items)
		if level < len(f.Shape)-1 && countTrue(itemNull) > placeholders {
			hasNullLists = true
		}
	}
	if !f.Ragged() {
		for _, isNull := range null {
			if isNull {
				nulls += f.Values()
			}
		}
	}
	for _, isNull := range itemNull {
		if isNull {
			nulls--
		}
	}
	if nulls < 0 { // non-null lists contain null items
		c.NullValues = itemNull
		for i, isNull := range null {
			if isNull && !f.Ragged() { // c.Null already covers the items of a null row
				clear(itemNull[i*f.Values():][:f.Values()])
			}
		}
	}
	values, err := f.readItems(items, itemNull)
	c.Data = values.Data
	c.Null = null
	c.Type = values.Type
	c.Unit = values.Unit
	c.Note = values.Note
	if err != nil || !hasNullLists {
		return c, err
	}
	exact := f.Empty()
	exact.Rows = c.Rows
	exact, err = readAsJSON(exact, a, slices.Clone(null), f.numericDurations, new(bytes.Buffer))
	return c.WithNullLists(exact), err
}

func countTrue(flags []bool) (n int) {
	for _, is := range flags {
		if is {
			n++
		}
	}
	return n
}

func (f *flatColumn) setJSON() {
	f.Type = batch.Uint8
	f.Kind = ipcfile.JSON
	f.Shape = format.Ragged
	f.Unsure = false
}

// hasUnknownShape reports whether the length of any inner list dimension is still unknown.
func (f flatColumn) hasUnknownShape() bool { return slices.Contains(f.Shape, 0) }

// inferShapesFromBlock fills in the unknown inner list lengths in flats from one block of arrays. A column whose
// lists do not form a tensor becomes a JSON column.
func inferShapesFromBlock(flats []flatColumn, columns []arrow.Array) error {
	return ipcfile.Guard(func() error {
		for i := range flats {
			f := &flats[i]
			if !f.hasUnknownShape() {
				continue
			}
			a, _ := f.findArray(columns)
			for level := range f.Shape {
				lists := a.(arrays.ListLike)
				for i := 0; i < lists.Len() && f.Shape[level] == 0; i++ {
					begin, end := lists.ValueOffsets(i)
					f.Shape[level] = int(end - begin)
				}
				a = lists.ListValues()
			}
			if !f.hasUnknownShape() {
				c, err := f.read(columns, new(bytes.Buffer))
				if err != nil {
					return err
				}
				if c.Kind == ipcfile.JSON || c.HasNullLists() { // a tensor cannot represent these lists
					f.setJSON()
				}
			}
		}
		return nil
	})
}

// listItems returns the concatenated items of all lists in a. null marks the null lists.
//
// If size is positive, each null list contributes size null items, and the result is nil if any other list has a
// different length. If size is -1, lengths may vary, null lists are empty, and the end offset of each list is
// appended to *offsets.
func listItems(a arrays.ListLike, null []bool, size int, offsets *[]int32) (arrow.Array, error) {
	values := a.ListValues()
	var parts []arrow.Array
	first, next := int64(0), int64(0) // the current contiguous range of values
	add := func() {
		if next > first {
			parts = append(parts, arrays.NewSlice(values, first, next))
		}
	}
	for i := range a.Len() {
		begin, end := a.ValueOffsets(i)
		switch {
		case null != nil && null[i]:
			if size > 0 {
				add()
				first, next = 0, 0
				parts = append(parts, arrays.MakeArrayOfNull(&limitedAllocator{}, values.DataType(), size))
			}
			end = begin
		case begin < 0 || begin > end || end > int64(values.Len()):
			return nil, &format.RowError{Row: i, Err: fmt.Errorf("the Arrow data is corrupt: "+
				"list offsets %d to %d are out of range for %d items", begin, end, values.Len())}
		case size > 0 && end-begin != int64(size):
			return nil, nil
		case begin == end:
		case begin == next && next > first:
			next = end
		default:
			add()
			first, next = begin, end
		}
		if size < 0 {
			*offsets = append(*offsets, (*offsets)[i]+int32(end-begin))
		}
	}
	add()
	if len(parts) == 1 {
		return parts[0], nil
	} else if len(parts) == 0 {
		return arrays.NewSlice(values, 0, 0), nil
	}
	return arrays.Concatenate(parts, &limitedAllocator{})
}
