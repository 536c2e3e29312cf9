package ipcfile

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/base/share"
	"github.com/shardfeed/shardfeed/internal/rows/traits"
	"github.com/shardfeed/shardfeed/internal/value"
)

// field is an entry in a file's flattened list of columns.
type field struct {
	name     string
	column   Column // valid only if err is nil
	err      error  // the reason why the column cannot be read, or nil
	isHidden bool   // whether the column is read only when requested by name
}

// Column describes a column's type and its location within a record batch.
type Column struct {
	Field batch.Field
	Kind  Kind
	Unit  time.Duration // the unit of a date, time or duration column, otherwise 0
	// HasRecordedUnit reports whether Unit comes from a shard file written by shardfeed. Not all such files
	// store the unit.
	HasRecordedUnit bool
	Encodings       traits.Encodings
	// Fill is the value that replaces nulls. Without it, nulls are an error. Null
	// rows of ragged columns become empty.
	Fill []byte
	// FillsOnlyRows restricts Fill to null rows, so that a null inside a list is still an error.
	FillsOnlyRows bool
	// Strict makes Values check the length of each list in a tensor, not only
	// their total length.
	Strict bool

	levels     []level
	tree       *Tree // if not nil, used instead of levels; see File.SetTrees
	hasRefs    bool  // whether the column references data in other files
	listLength int   // the length of every row, if AsLists made the column ragged

	// For a packed column, packedRows is the column that stores the values, and offset is their byte offset within
	// each row.
	packedRows *Column
	offset     int
}

// Kind is the logical type of a column.
type Kind string

// The kinds of columns.
const (
	Number Kind = "number"
	Bool   Kind = "bool"   // uint8, either 0 or 1
	Text   Kind = "string" // ragged uint8
	Bytes  Kind = "binary" // ragged uint8
	Image  Kind = "image"  // ragged uint8 containing encoded images
	JSON   Kind = "json"   // ragged uint8 containing JSON text
	Value  Kind = "value"  // ragged uint8 in the encoding of package value
)

// level describes one nesting level of a column's Arrow type. For example, list<int32> has two levels: the list and
// the int32.
type level struct {
	kind      byte         // the Arrow type ID
	size      int          // list length, or 0 if it is variable
	preceding layoutCounts // the number of arrays and buffers that precede this level
	// infersSize is set for inner lists whose length is not declared in the schema. They must all have the same
	// length, which File.Columns infers from the data.
	infersSize bool
}

// schemaParser holds the state of File.readSchema while it traverses an Arrow schema.
type schemaParser struct {
	*File
	layoutCounts
	// The remaining budgets for fields, nesting levels and name bytes. They bound the work done on a malicious
	// schema, in which offsets can form cycles and many fields can share one name.
	fieldsLeft, levelsLeft, namesLeft int
}

// checkByteOrder returns an error if the schema's byte order differs from this machine's.
func checkByteOrder(schema table) error {
	if big := schema.int16(4) != 0; big != (binary.NativeEndian.Uint16([]byte{0, 1}) == 1) {
		return fmt.Errorf("%w: the file's byte order does not match this machine's byte order", ErrEncoding)
	}
	return nil
}

// readSchema parses the Arrow schema t into f's column list. Structs are flattened into one column per field.
func (f *File) readSchema(t table) error {
	size := len(t.Bytes) // a field takes at least 24 bytes
	s := schemaParser{File: f, fieldsLeft: size / 24, levelsLeft: size / 4, namesLeft: 4 * size}
	n, fieldAt := t.tables(6)
	if n > s.fieldsLeft {
		return fmt.Errorf("malformed schema: column count %d is too large for a schema of %d bytes", n, size)
	}
	f.fields = make([]field, 0, n)
	if text := metadataValue(t, slotSchemaMetadata, "huggingface"); text != nil {
		f.features.text = text
	}
	f.readIndex(t)
	f.readPaths(t)
	written := make([]string, n)
	for i := range n {
		name := fieldAt(i).bytes(slotName)
		if err := s.spendOnNames(len(name)); err != nil {
			return err
		}
		written[i] = string(name)
	}
	for i, name := range f.NameColumns(written) {
		f.topFields = append(f.topFields, topField{name, len(f.fields), s.layoutCounts})
		top := partialColumn{name: name, path: []string{name}, isHidden: f.readMeaning(name, fieldAt(i)).Exact}
		if err := s.addField(fieldAt(i), top); err != nil {
			return fmt.Errorf("malformed schema: %w", err)
		}
		if kind := metadataValue(fieldAt(i), slotFieldMetadata, refsKey); kind != nil {
			f.fields[len(f.fields)-1].column.markAsRefs(Kind(kind))
		}
	}
	if n > 0 {
		f.linkPackedColumns(fieldAt(n - 1))
	}
	f.total = s.layoutCounts
	f.features.parsed = nil // the parsed metadata can be large, and is rarely needed again
	return nil
}

// ReleaseSchema frees the parsed schema. Values that were returned earlier remain valid.
func (f *File) ReleaseSchema() {
	f.fields, f.topFields, f.paths, f.indexColumns, f.meanings, f.batchMeanings = nil, nil, nil, nil, nil, nil
	f.oneLength = nil
	f.tensors = nil
	f.rawSchema = nil
}

// SharedFields holds the parsed schema that [File.ShareFields] has seen last.
type SharedFields struct {
	fields      share.Last[[]field]
	topFields   share.Last[[]topField]
	conversions share.Last[[]*Conversion]
}

// ShareFields makes f use the parsed schema in s if it equals its own. SetTrees must not be called afterwards.
func (f *File) ShareFields(s *SharedFields) {
	f.fields, f.topFields = s.fields.Share(f.fields), s.topFields.Share(f.topFields)
}

// ShareConversions makes the packed columns without nulls in values use the conversions in s, if all are equal. Other
// conversions point into their file.
func (s *SharedFields) ShareConversions(values []Values) {
	conversions := make([]*Conversion, len(values))
	for i := range values {
		if c := values[i].Conversion; c != nil && c.stride > 0 && c.valueNulls == nil {
			conversions[i] = c
		}
	}
	for i, c := range s.conversions.Share(conversions) {
		if c != nil {
			values[i].Conversion = c
		}
	}
}

// partialColumn accumulates the description of a column while the schema parser descends through its nested types.
type partialColumn struct {
	name     string
	path     []string // field names from the top level down; see Paths
	shape    []int
	levels   []level
	sizes    []int // declared lengths of the remaining list levels; 0 means variable
	isHidden bool
	isTyped  bool  // whether value.Meaning.Typed is set on this field or a parent
	err      error // the reason why the column cannot be read, or nil
}

// spendOnNames takes n bytes from the budget for names, and returns an error if that is used up.
func (s *schemaParser) spendOnNames(n int) error {
	if s.namesLeft -= n; s.namesLeft < 0 {
		return errors.New("malformed schema: the total length of the column names exceeds the size of the schema")
	}
	return nil
}

// addField adds the columns for the Arrow field t and its children. p describes the enclosing lists and structs, or
// has the name of t if t is a top-level field.
func (s *schemaParser) addField(t table, p partialColumn) error {
	if len(p.levels) > 0 {
		name := t.bytes(slotName)
		if err := s.spendOnNames(len(p.name) + len(name)); err != nil {
			return err
		}
		if p.levels[len(p.levels)-1].kind == typeStruct {
			p.name += "." + string(name)
		} else { // a list's item field also has a name, but it is irrelevant
			name = nil
		}
		p.path = append(slices.Clip(p.path), string(name))
	}
	s.fieldsLeft--
	s.levelsLeft -= len(p.levels)
	if s.fieldsLeft < 0 || s.levelsLeft < 0 || len(p.levels) > maxDepth {
		return fmt.Errorf("column %q: the type is nested too deeply", p.name)
	}
	meaning := value.ParseMeaning(string(metadataValue(t, slotFieldMetadata, MeaningKey)))
	p.isHidden = p.isHidden || meaning.Hidden
	p.isTyped = p.isTyped || meaning.Typed
	if meaning.AsJSON {
		s.appendColumn(p, Column{}, fmt.Errorf("%w: this Arrow column is read as JSON, which requires a conversion, "+
			"so it cannot be memory-mapped", ErrEncoding))
		return s.skipField(t, len(p.levels))
	}
	kind, before := t.byte(slotTypeID), s.layoutCounts
	if err := s.countField(t); err != nil {
		s.appendColumn(p, Column{}, err)
		if s.unknownTypeErr == nil {
			s.unknownTypeErr = fmt.Errorf("cannot read the columns stored after column %q: %w; "+
				"rewrite the file without that column", p.name, err)
		}
		return nil
	}
	if t.has(slotDictionary) { // a column of indices; the values are stored elsewhere
		s.appendColumn(p, Column{}, unsupportedTypeError(p.levels, "dictionary"))
		return nil
	}
	if p.sizes == nil {
		p.sizes = arrayShape(t)
	}
	n, child := t.tables(slotChildren)
	next := level{kind: kind, preceding: before}
	switch kind {
	case typeStruct:
		isNotFixedSizeList := func(l level) bool { return l.kind != typeFixedSizeList }
		if text := metadataValue(t, slotFieldMetadata, packedKey); n == 0 && len(text) > 0 && !slices.ContainsFunc(p.levels, isNotFixedSizeList) {
			s.addPacked(p, next, text)
			return nil
		}
		p.levels = append(slices.Clip(p.levels), next)
		return s.addStruct(p, n, child, meaning.AsBytes)
	case typeList, typeLargeList, typeFixedSizeList:
		if meaning.Varies {
			s.oneLength = append(s.oneLength, p.name)
		}
		if n != 1 {
			p.setError(fmt.Errorf("malformed schema: list type has %d child fields, expected 1", n))
			break
		}
		if kind == typeFixedSizeList {
			next.size = int(t.table(slotType).int32(4))
			if next.size <= 0 {
				p.setError(listSizeError(next.size))
			}
		} else if len(p.sizes) > 0 {
			next.size = p.sizes[0]
		}
		if len(p.sizes) > 0 {
			p.sizes = p.sizes[1:]
		}
		dimension := next.size
		if dimension == 0 {
			dimension = -1
			next.infersSize = len(p.shape) > 0
		}
		p.shape = append(slices.Clip(p.shape), dimension)
		s.applyTensorShape(t, &p)
		p.levels = append(slices.Clip(p.levels), next)
		return s.addField(child(0), p)
	}
	s.addLeaf(t, p, next)
	for i := range n { // only unreadable types still have children here
		if err := s.skipField(child(i), len(p.levels)+1); err != nil {
			return fmt.Errorf("column %q: %w", p.name, err)
		}
	}
	return nil
}

// addLeaf completes the column p with its innermost type, and adds it to the file's columns. t and last are the Arrow
// field and the nesting level of that type.
func (s *schemaParser) addLeaf(t table, p partialColumn, last level) {
	kind, column := last.kind, Column{levels: append(slices.Clip(p.levels), last)}
	column.Field.Shape = p.shape
	typ, typeName := numericType(t)
	switch {
	case kind == typeBinary || kind == typeUTF8 || kind == typeLargeBinary || kind == typeLargeUTF8:
		typ, column.Kind = batch.Uint8, Bytes
		if kind == typeUTF8 || kind == typeLargeUTF8 {
			column.Kind = Text
			if string(metadataValue(t, slotFieldMetadata, Extension)) == JSONType {
				column.Kind = JSON
			}
		} else if metadataValue(t, slotFieldMetadata, valueKey) != nil {
			column.Kind = Value
		}
		if len(p.shape) > 0 { // lists of strings or binary values are not supported
			typ = 0
		}
		column.Field.Shape = []int{-1}
		if feature, err := s.features.find(p.name); err == nil && feature.Type == "Image" && column.Kind == Bytes {
			column.Kind = Image // shardfeed.write stores the files without a path
		}
	case kind == typeBool:
		typ, column.Kind = batch.Uint8, Bool
	default:
		column.Kind = Number
	}
	column.Field.Type, column.Unit = typ, timeUnit(t)
	column.Encodings = s.Encodings(p.name).WithFormat(s.Encodings(p.path[0]).Format())
	column.HasRecordedUnit = p.isTyped && column.Unit != 0
	if column.Unit == 0 && column.Kind == Number {
		column.Unit = s.Unit(p.name)
		column.HasRecordedUnit = column.Unit != 0
	}
	var err error
	if typ == 0 {
		err = unsupportedTypeError(p.levels, typeName)
	}
	s.appendColumn(p, column, err)
}

// setError records err as the reason why the column cannot be read, unless an earlier error was recorded.
func (p *partialColumn) setError(err error) {
	if p.err == nil {
		p.err = err
	}
}

// appendColumn adds c to the file's columns, using the name and path in p. A non-nil err marks the column as
// unreadable.
func (s *schemaParser) appendColumn(p partialColumn, c Column, err error) {
	p.setError(err)
	p.setError(s.unknownTypeErr)
	c.Field.Name = p.name
	s.paths.Add(p.name, p.path)
	if p.err == nil && len(c.Field.Shape) > 0 && !c.needsShapeInference() {
		_, p.err = batch.NewLayout([]batch.Field{c.Field}, 1)
	}
	s.fields = append(s.fields, field{p.name, c, p.err, p.isHidden})
}

// addStruct adds columns for the n fields of a struct, which child returns by index. A {bytes, path} struct is
// exposed as a single column of bytes if Hugging Face metadata marks it as a media file, or if asBytes is set.
func (s *schemaParser) addStruct(p partialColumn, n int, child func(i int) table, asBytes bool) error {
	if n == 0 {
		s.appendColumn(p, Column{}, unsupportedTypeError(p.levels[:len(p.levels)-1], "the column is a struct without fields"))
		return nil
	}
	var kind Kind
	if n == 2 && string(child(0).bytes(slotName)) == "bytes" && string(child(1).bytes(slotName)) == "path" {
		feature, err := s.features.find(p.name)
		if err != nil {
			return err
		}
		kind = feature.kind()
		if asBytes {
			kind = Bytes
		}
	}
	first := len(s.fields)
	p.isHidden = p.isHidden || kind != ""
	for i := range n {
		if err := s.addField(child(i), p); err != nil {
			return err
		}
	}
	if kind != "" {
		s.paths.Add(p.name, p.path)
		f := s.fields[first]
		f.name, f.isHidden = p.name, false
		f.column.Field.Name, f.column.Kind = p.name, kind
		s.fields = append(s.fields, f)
	}
	return nil
}

// Columns returns the named columns, or all columns if names is empty.
func (f *File) Columns(names []string) ([]Column, error) {
	byName, ambiguous := map[string]field{}, map[string]bool{}
	var all, readable []string
	for _, c := range f.fields {
		_, ambiguous[c.name] = byName[c.name]
		byName[c.name] = c
		if !c.isHidden {
			all = append(all, c.name)
			if c.err == nil {
				readable = append(readable, c.name)
			}
		}
	}
	selectsAll := len(names) == 0
	if selectsAll {
		names = all
	}
	if len(names) == 0 {
		return nil, f.WrapError(errors.New("the file has no columns"))
	}
	var columns []Column
	chosen := map[string]bool{}
	for _, name := range names {
		c, ok := byName[name]
		if !ok && f.AllNames != nil {
			all = f.AllNames()
		}
		switch {
		case !ok && slices.ContainsFunc(all, func(s string) bool { return strings.HasPrefix(s, name+".") }):
			return nil, f.WrapError(fmt.Errorf("column %q: %w: cannot read a struct as one column; "+
				"select its fields instead, such as %q",
				name, ErrUnsupported, all[slices.IndexFunc(all, func(s string) bool { return strings.HasPrefix(s, name+".") })]))
		case !ok && len(all) > 20:
			return nil, f.WrapError(fmt.Errorf("%w %q; available columns: %q and %d more",
				fault.ErrNoColumn, name, all[:20], len(all)-20))
		case !ok:
			return nil, f.WrapError(fmt.Errorf("%w %q; available columns: %q", fault.ErrNoColumn, name, all))
		case ambiguous[name]:
			return nil, f.WrapError(fmt.Errorf("column %q: %w: duplicate column name", name, ErrUnsupported))
		case chosen[name]:
			return nil, fmt.Errorf("shards: column %q is selected more than once", name)
		case c.err != nil && selectsAll && len(readable) > 0:
			return nil, f.WrapError(fmt.Errorf("column %q: %w; readable columns include %q", name, c.err, readable[:min(len(readable), 20)]))
		case c.err != nil:
			return nil, f.WrapError(fmt.Errorf("column %q: %w", name, c.err))
		}
		chosen[name] = true
		if c.column.needsShapeInference() {
			if err := f.inferShape(&c.column); err != nil {
				return nil, f.WrapError(fmt.Errorf("column %q: %w", name, err))
			}
		}
		columns = append(columns, c.column)
	}
	return columns, nil
}

// Names returns the names of all columns that are not hidden, including unreadable ones.
func (f *File) Names() (names []string) {
	for _, c := range f.fields {
		if !c.isHidden {
			names = append(names, c.name)
		}
	}
	return names
}

// ColumnsToDecode returns the set of columns that cannot be read in place, or whose shape must be inferred from their
// data.
func (f *File) ColumnsToDecode() map[string]bool {
	names := map[string]bool{}
	for _, c := range f.fields {
		if errors.Is(c.err, ErrEncoding) || c.column.needsShapeInference() {
			names[c.name] = true
		}
	}
	return names
}

// Has reports whether the file contains the named column, even if its type is unsupported.
func (f *File) Has(column string) bool {
	return slices.ContainsFunc(f.fields, func(c field) bool { return c.name == column })
}

// needsShapeInference reports whether the column contains nested lists whose length is not declared in the schema.
func (c Column) needsShapeInference() bool {
	return slices.ContainsFunc(c.levels, func(l level) bool { return l.infersSize })
}

// inferShape completes the shape of c by taking the undeclared lengths of its nested lists from the first lists in
// the file.
func (f *File) inferShape(c *Column) error {
	c.levels = slices.Clone(c.levels)
	c.Fill = make([]byte, c.Field.Type.Size()) // tolerate nulls during inference
	unknown := func(l level) bool { return l.infersSize && l.size == 0 }
	for k := 0; k < len(f.batches) && slices.ContainsFunc(c.levels, unknown); k++ {
		// Values sets the lengths as a side effect. Its error can be ignored, because the caller reads the values
		// again.
		f.Values(k, []Column{*c})
	}
	c.Fill = nil
	c.Field.Shape = slices.Clone(c.Field.Shape)
	dimension := 0
	for i := range c.levels {
		l := &c.levels[i]
		if !l.isList() {
			continue
		}
		if l.infersSize {
			l.size = max(l.size, 1) // use 1 if the file contains no lists at this level
			c.Field.Shape[dimension] = l.size
		}
		dimension++
	}
	_, err := batch.NewLayout([]batch.Field{c.Field}, 1)
	return err
}

// listSizeError returns the error for a fixed-size list type whose size is zero or negative.
func listSizeError(size int) error {
	if size < 0 {
		return fmt.Errorf("malformed schema: invalid fixed list size %d", size)
	}
	return fmt.Errorf("%w: fixed-size lists of length 0 cannot be read", ErrUnsupported)
}

// unsupportedTypeError returns the error for a column whose type cannot be read in place. name is the innermost type,
// and levels are the lists and structs that enclose it.
func unsupportedTypeError(levels []level, name string) error {
	var b strings.Builder
	for i, l := range levels {
		switch {
		case l.kind != typeFixedSizeList:
			b.WriteString(arrowTypes[l.kind].name + " of ")
		case i > 0 && levels[i-1].kind == typeFixedSizeList:
		default:
			var sizes []int
			for _, l := range levels[i:] {
				if l.kind != typeFixedSizeList {
					break
				}
				sizes = append(sizes, l.size)
			}
			fmt.Fprintf(&b, "fixed_size_list%v of ", sizes)
		}
	}
	return fault.Optionf("type %s%s is %w: columns must contain numbers, booleans, times, text, binary data, "+
		"lists of numbers or tensors; convert the column, or select other columns with Options.Columns",
		b.String(), name, ErrEncoding)
}

// numericType returns the batch type for the Arrow field f, and a type name for error messages. Dates and times map
// to integers. The batch type is 0 if the field is not numeric.
func numericType(f table) (batch.Type, string) {
	kind := f.byte(slotTypeID)
	switch {
	case f.has(slotDictionary):
		return 0, "dictionary"
	case kind == typeInt:
		bits, signed := f.table(slotType).int32(4), f.table(slotType).byte(6) != 0
		name := fmt.Sprintf("int%d", bits)
		if !signed {
			name = "u" + name
		}
		var typ batch.Type
		if typ.UnmarshalText([]byte(name)) != nil {
			return 0, name
		}
		return typ, name
	case kind == typeFloat:
		if p := f.table(slotType).int16(4); p >= 0 && p <= 2 {
			typ := batch.Float16 + batch.Type(p)
			return typ, typ.String()
		}
	case kind == typeDate && f.table(slotType).has(4) && f.table(slotType).int16(4) == 0,
		kind == typeTime && (!f.table(slotType).has(6) || f.table(slotType).int32(6) == 32):
		return batch.Int32, arrowTypes[kind].name // date32 and time32
	case isTemporal(kind):
		return batch.Int64, arrowTypes[kind].name
	case int(kind) < len(arrowTypes) && kind > 0:
		return 0, arrowTypes[kind].name
	}
	return 0, fmt.Sprintf("number %d", kind)
}

// isTemporal reports whether the Arrow type ID kind denotes a date, time, timestamp or duration.
func isTemporal(kind byte) bool {
	return kind == typeDate || kind == typeTime || kind == typeTimestamp || kind == typeDuration
}

// timeUnit returns the unit of a date, time, timestamp or duration field, or 0 for any other type.
func timeUnit(f table) time.Duration {
	kind := f.byte(slotTypeID)
	if !isTemporal(kind) {
		return 0
	}
	unit, typ := 1, f.table(slotType) // the default is milliseconds, except for timestamps
	if kind == typeTimestamp {
		unit = 0
	}
	if typ.has(4) {
		unit = int(typ.int16(4))
	}
	if kind == typeDate && unit == 0 {
		return 24 * time.Hour
	}
	units := []time.Duration{time.Second, time.Millisecond, time.Microsecond, time.Nanosecond}
	return units[min(max(unit, 0), len(units)-1)]
}

// slotSchemaMetadata is the FlatBuffers slot for custom metadata in the Schema table of Arrow's Schema.fbs.
const slotSchemaMetadata = 8

// FlatBuffers slots in the Field table of Arrow's Schema.fbs.
const (
	slotName          = 4
	slotTypeID        = 8
	slotType          = 10
	slotDictionary    = 12
	slotChildren      = 14
	slotFieldMetadata = 16
)

// Type IDs, from the Type union in Arrow's Schema.fbs.
const (
	typeInt             = 2
	typeFloat           = 3
	typeBinary          = 4
	typeUTF8            = 5
	typeBool            = 6
	typeDecimal         = 7
	typeDate            = 8
	typeTime            = 9
	typeTimestamp       = 10
	typeList            = 12
	typeStruct          = 13
	typeUnion           = 14
	typeFixedSizeBinary = 15
	typeFixedSizeList   = 16
	typeDuration        = 18
	typeLargeBinary     = 19
	typeLargeUTF8       = 20
	typeLargeList       = 21
	typeBinaryView      = 23
	typeUTF8View        = 24
)

// arrowTypes maps each Arrow type ID to the type's name and its number of buffers, excluding those of child arrays.
// See https://arrow.apache.org/docs/format/Columnar.html#buffer-listing-for-each-layout.
var arrowTypes = [...]struct {
	name    string
	buffers int
}{
	1: {"null", 0}, typeInt: {"int", 2}, typeFloat: {"float", 2}, typeBinary: {"binary", 3}, typeUTF8: {"utf8", 3}, typeBool: {"bool", 2},
	typeDecimal: {"decimal", 2}, typeDate: {"date", 2}, typeTime: {"time", 2}, typeTimestamp: {"timestamp", 2}, 11: {"interval", 2}, typeList: {"list", 2},
	typeStruct: {"struct", 1}, typeUnion: {"union", 1}, typeFixedSizeBinary: {"fixed_size_binary", 2}, typeFixedSizeList: {"fixed_size_list", 1},
	17: {"map", 2}, typeDuration: {"duration", 2}, typeLargeBinary: {"large_binary", 3}, typeLargeUTF8: {"large_utf8", 3}, typeLargeList: {"large_list", 2},
	22: {"run_end_encoded", 0}, typeBinaryView: {"binary_view", 2}, typeUTF8View: {"utf8_view", 2}, 25: {"list_view", 3},
	26: {"large_list_view", 3},
}

// layoutCounts counts the arrays (nodes) and buffers that a sequence of columns occupies in an Arrow record batch.
// View and union arrays are also counted separately, because they can have extra buffers that depend on the record
// batch.
type layoutCounts struct{ nodes, buffers, views, unions int }

const maxDepth = 64 // maximum type nesting depth, the same as in Arrow's writers

// countField adds the array and buffers of field f, excluding its children, to the running totals. It returns
// ErrUnsupported if the field's type is unknown to this package.
func (s *schemaParser) countField(f table) error {
	kind := f.byte(slotTypeID)
	s.nodes++
	switch {
	case f.has(slotDictionary):
		s.buffers += 2
		return nil
	case kind == 0 || int(kind) >= len(arrowTypes):
		return fmt.Errorf("%w: unknown Arrow type number %d", ErrUnsupported, kind)
	case kind == typeUnion:
		s.buffers += int(f.table(slotType).int16(4)) & 1 // the offsets of a dense union
		s.unions++
	case kind == typeBinaryView || kind == typeUTF8View:
		s.views++
	}
	s.buffers += arrowTypes[kind].buffers
	return nil
}

// skipField adds the arrays and buffers of field f and its children to the running totals, without creating columns.
// depth is the nesting depth of f.
func (s *schemaParser) skipField(f table, depth int) error {
	s.fieldsLeft--
	if s.fieldsLeft < 0 || depth > maxDepth {
		return errors.New("the column type is nested too deeply")
	}
	if err := s.countField(f); err != nil {
		if s.unknownTypeErr == nil {
			s.unknownTypeErr = fmt.Errorf("an earlier column in the file has an unknown type, so later columns cannot be read: %w", err)
		}
		return nil
	}
	if f.has(slotDictionary) {
		return nil
	}
	n, child := f.tables(slotChildren)
	for i := range n {
		if err := s.skipField(child(i), depth+1); err != nil {
			return err
		}
	}
	return nil
}
