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
	"github.com/shardfeed/shardfeed/internal/rows/traits"
	"github.com/shardfeed/shardfeed/internal/value"
)

// field is an entry in a file's flattened list of columns.
type field struct {
	name   string
	column Column // valid only if err is nil
	err    error  // the reason why the column cannot be read, or nil
	extra  bool   // whether the column is read only when requested by name
}

// Column describes a column's type and its location within a record batch.
type Column struct {
	Field batch.Field
	Kind  Kind
	Unit  time.Duration // the unit of a date, time or duration column, otherwise 0
	// HasRecordedUnit reports whether Unit comes from a shard file written by shardfeed. Earlier releases did not
	// store the unit.
	Recorded  bool
	Encodings traits.Encodings
	// Fill is the value that replaces nulls. Without it, nulls are an error. Null
	// rows of ragged columns become empty.
	Fill []byte
	// FillsOnlyRows restricts Fill to null rows, so that a null inside a list is still an error.
	FillsOnlyRows bool
	// Strict makes Values check the length of each list in a tensor, not only
	// their total length.
	Strict bool

	levels []level
	tree   *Tree // if not nil, used instead of levels; see File.SetTrees
	refs   bool  // whether the column references data in other files
	length int   // the length of every row, if AsLists made the column ragged

	// For a packed column, packedRows is the column that stores the values, and offset is their byte offset within
	// each row.
	rows   *Column
	offset int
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
	kind   byte   // the Arrow type ID
	size   int    // list length, or 0 if it is variable
	before counts // the number of arrays and buffers that precede this level
	// infersSize is set for inner lists whose length is not declared in the schema. They must all have the same
	// length, which File.Columns infers from the data.
	measured bool
}

// schemaParser holds the state of File.readSchema while it traverses an Arrow schema.
type schema struct {
	*File
	counts
	// The remaining budgets for fields, nesting levels and name bytes. They bound the work done on a malicious
	// schema, in which offsets can form cycles and many fields can share one name.
	fieldsLeft, levelsLeft, namesLeft int
}

// checkByteOrder returns an error if the schema's byte order differs from this machine's.
func checkOrder(schema table) error {
	if big := schema.int16(4) != 0; big != (binary.NativeEndian.Uint16([]byte{0, 1}) == 1) {
		return fmt.Errorf("%w: the file's byte order does not match this machine's byte order", ErrEncoding)
	}
	return nil
}

// readSchema parses the Arrow schema t into f's column list. Structs are flattened into one column per field.
func (f *File) readSchema(t table) error {
	size := len(t.Bytes) // a field takes at least 24 bytes
	s := schema{File: f, fieldsLeft: size / 24, levelsLeft: size / 4, namesLeft: 4 * size}
	n, fieldAt := t.tables(6)
	if n > s.fieldsLeft {
		return fmt.Errorf("malformed schema: column count %d is too large for a schema of %d bytes", n, size)
	}
	f.fields = make([]field, 0, n)
	if text := valueOf(t, schemaMeta, "huggingface"); text != nil {
		f.features.text = text
	}
	f.readIndex(t)
	f.readPaths(t)
	for i := range n {
		f.tops = append(f.tops, topField{string(fieldAt(i).bytes(nameOf)), len(f.fields), s.counts})
		if err := s.add(fieldAt(i), partialColumn{extra: f.readMeaning(fieldAt(i)).Exact}); err != nil {
			return fmt.Errorf("malformed schema: %w", err)
		}
		if kind := valueOf(fieldAt(i), metaOf, refsKey); kind != nil {
			f.fields[len(f.fields)-1].column.setRefs(Kind(kind))
		}
	}
	if n > 0 {
		f.findRows(fieldAt(n - 1))
	}
	f.total = s.counts
	f.features.all = nil // the parsed metadata can be large, and is rarely needed again
	return nil
}

// ReleaseSchema frees the parsed schema. Values that were returned earlier remain valid.
func (f *File) ForgetSchema() {
	f.fields, f.tops, f.paths, f.index, f.meanings, f.forBatches = nil, nil, nil, nil, nil, nil
	f.oneLength = nil
	f.flatTensors = nil
	f.rawSchema = nil
}

// partialColumn accumulates the description of a column while the schema parser descends through its nested types.
type partialColumn struct {
	name   string
	path   []string // field names from the top level down; see Paths
	shape  []int
	levels []level
	sizes  []int // declared lengths of the remaining list levels; 0 means variable
	extra  bool
	typed  bool  // whether value.Meaning.Typed is set on this field or a parent
	err    error // the reason why the column cannot be read, or nil
}

// addField adds the columns for the Arrow field t and its children. p describes the enclosing lists and structs.
func (s *schema) add(t table, p partialColumn) error {
	name := t.bytes(nameOf)
	inList := len(p.levels) > 0 && p.levels[len(p.levels)-1].kind != structOf
	s.namesLeft -= len(p.name) + len(name)
	if s.namesLeft < 0 {
		return errors.New("malformed schema: the total length of the column names exceeds the size of the schema")
	}
	switch {
	case len(p.levels) == 0:
		p.name = string(name)
	case !inList: // a list's item field also has a name, but it is irrelevant
		p.name += "." + string(name)
	default:
		name = nil
	}
	p.path = append(slices.Clip(p.path), string(name))
	s.fieldsLeft--
	s.levelsLeft -= len(p.levels)
	if s.fieldsLeft < 0 || s.levelsLeft < 0 || len(p.levels) > maxDepth {
		return fmt.Errorf("column %q: the type is nested too deeply", p.name)
	}
	meaning := value.ParseMeaning(string(valueOf(t, metaOf, MeaningKey)))
	p.extra = p.extra || meaning.Hidden
	p.typed = p.typed || meaning.Typed
	if meaning.AsJSON {
		s.append(p, Column{}, fmt.Errorf("%w: this Arrow column is read as JSON, which requires a conversion, "+
			"so it cannot be memory-mapped", ErrEncoding))
		return s.skip(t, len(p.levels))
	}
	kind, before := t.byte(kindOf), s.counts
	if err := s.count(t); err != nil {
		s.append(p, Column{}, err)
		if s.unknown == nil {
			s.unknown = fmt.Errorf("cannot read the columns stored after column %q: %w; "+
				"rewrite the file without that column", p.name, err)
		}
		return nil
	}
	if t.has(dictionary) { // a column of indices; the values are stored elsewhere
		s.append(p, Column{}, unsupported(p.levels, "dictionary"))
		return nil
	}
	if p.sizes == nil {
		p.sizes = arrayShape(t)
	}
	n, child := t.tables(children)
	next := level{kind: kind, before: before}
	switch kind {
	case structOf:
		inOther := func(l level) bool { return l.kind != fixedSizeList }
		if text := valueOf(t, metaOf, packedKey); n == 0 && len(text) > 0 && !slices.ContainsFunc(p.levels, inOther) {
			s.addPacked(p, next, text)
			return nil
		}
		p.levels = append(slices.Clip(p.levels), next)
		return s.addStruct(p, n, child, meaning.AsBytes)
	case list, largeList, fixedSizeList:
		s.readFlatTensor(t, p)
		if meaning.Varies {
			s.oneLength = append(s.oneLength, p.name)
		}
		if n != 1 {
			p.fail(fmt.Errorf("malformed schema: list type has %d child fields, expected 1", n))
			break
		}
		if kind == fixedSizeList {
			next.size = int(t.table(typeOf).int32(4))
			if next.size <= 0 {
				p.fail(wrongSize(next.size))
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
			next.measured = len(p.shape) > 0
		}
		p.shape = append(slices.Clip(p.shape), dimension)
		p.levels = append(slices.Clip(p.levels), next)
		return s.add(child(0), p)
	}
	s.addValues(t, p, next)
	for i := range n { // only unreadable types still have children here
		if err := s.skip(child(i), len(p.levels)+1); err != nil {
			return fmt.Errorf("column %q: %w", p.name, err)
		}
	}
	return nil
}

// addLeaf completes the column p with its innermost type, and adds it to the file's columns. t and last are the Arrow
// field and the nesting level of that type.
func (s *schema) addValues(t table, p partialColumn, last level) {
	kind, column := last.kind, Column{levels: append(slices.Clip(p.levels), last)}
	column.Field.Shape = p.shape
	typ, typeName := numberOf(t)
	switch {
	case kind == binaryOf || kind == utf8 || kind == largeBinary || kind == largeUTF8:
		typ, column.Kind = batch.Uint8, Bytes
		if kind == utf8 || kind == largeUTF8 {
			column.Kind = Text
			if string(valueOf(t, metaOf, Extension)) == JSONType {
				column.Kind = JSON
			}
		} else if valueOf(t, metaOf, valueKey) != nil {
			column.Kind = Value
		}
		if len(p.shape) > 0 { // lists of strings or binary values are not supported
			typ = 0
		}
		column.Field.Shape = []int{-1}
		if feature, err := s.features.find(p.name); err == nil && feature.Type == "Image" && column.Kind == Bytes {
			column.Kind = Image // shardfeed.write stores the files without a path
		}
	case kind == boolean:
		typ, column.Kind = batch.Uint8, Bool
	default:
		column.Kind = Number
	}
	column.Field.Type, column.Unit = typ, unitOf(t)
	column.Encodings = s.Encodings(p.name).WithFormat(s.Encodings(p.path[0]).Format())
	column.Recorded = p.typed && column.Unit != 0
	if column.Unit == 0 && column.Kind == Number {
		column.Unit = s.Unit(p.name)
		column.Recorded = column.Unit != 0
	}
	var err error
	if typ == 0 {
		err = unsupported(p.levels, typeName)
	}
	s.append(p, column, err)
}

// setError records err as the reason why the column cannot be read, unless an earlier error was recorded.
func (p *partialColumn) fail(err error) {
	if p.err == nil {
		p.err = err
	}
}

// appendColumn adds c to the file's columns, using the name and path in p. A non-nil err marks the column as
// unreadable.
func (s *schema) append(p partialColumn, c Column, err error) {
	p.fail(err)
	p.fail(s.unknown)
	c.Field.Name = p.name
	s.paths.Add(p.name, p.path)
	if p.err == nil && len(c.Field.Shape) > 0 && !c.measured() {
		_, p.err = batch.NewLayout([]batch.Field{c.Field}, 1)
	}
	s.fields = append(s.fields, field{p.name, c, p.err, p.extra})
}

// addStruct adds columns for the n fields of a struct, which child returns by index. A {bytes, path} struct is
// exposed as a single column of bytes if Hugging Face metadata marks it as a media file, or if asBytes is set.
func (s *schema) addStruct(p partialColumn, n int, child func(i int) table, asBytes bool) error {
	if n == 0 {
		s.append(p, Column{}, unsupported(p.levels[:len(p.levels)-1], "the column is a struct without fields"))
		return nil
	}
	var kind Kind
	if n == 2 && string(child(0).bytes(nameOf)) == "bytes" && string(child(1).bytes(nameOf)) == "path" {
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
	p.extra = p.extra || kind != ""
	for i := range n {
		if err := s.add(child(i), p); err != nil {
			return err
		}
	}
	if kind != "" {
		s.paths.Add(p.name, p.path)
		f := s.fields[first]
		f.name, f.extra = p.name, false
		f.column.Field.Name, f.column.Kind = p.name, kind
		s.fields = append(s.fields, f)
	}
	return nil
}

// Columns returns the named columns, or all columns if names is empty.
func (f *File) Columns(names []string) ([]Column, error) {
	byName, ambiguous := map[string]field{}, map[string]bool{}
	var all, good []string
	for _, c := range f.fields {
		_, ambiguous[c.name] = byName[c.name]
		byName[c.name] = c
		if !c.extra {
			all = append(all, c.name)
			if c.err == nil {
				good = append(good, c.name)
			}
		}
	}
	everything := len(names) == 0
	if everything {
		names = all
	}
	if len(names) == 0 {
		return nil, f.Err(errors.New("the file has no columns"))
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
			return nil, f.Err(fmt.Errorf("column %q: %w: cannot read a struct as one column; "+
				"select its fields instead, such as %q",
				name, ErrUnsupported, all[slices.IndexFunc(all, func(s string) bool { return strings.HasPrefix(s, name+".") })]))
		case !ok && len(all) > 20:
			return nil, f.Err(fmt.Errorf("the file has no column %q; available columns: %q and %d more",
				name, all[:20], len(all)-20))
		case !ok:
			return nil, f.Err(fmt.Errorf("the file has no column %q; available columns: %q", name, all))
		case ambiguous[name]:
			return nil, f.Err(fmt.Errorf("column %q: %w: duplicate column name", name, ErrUnsupported))
		case chosen[name]:
			return nil, fmt.Errorf("shards: column %q is selected more than once", name)
		case c.err != nil && everything && len(good) > 0:
			return nil, f.Err(fmt.Errorf("column %q: %w; readable columns include %q", name, c.err, good[:min(len(good), 20)]))
		case c.err != nil:
			return nil, f.Err(fmt.Errorf("column %q: %w", name, c.err))
		}
		chosen[name] = true
		if c.column.measured() {
			if err := f.measure(&c.column); err != nil {
				return nil, f.Err(fmt.Errorf("column %q: %w", name, err))
			}
		}
		columns = append(columns, c.column)
	}
	return columns, nil
}

// Names returns the names of all columns that are not hidden, including unreadable ones.
func (f *File) Names() (names []string) {
	for _, c := range f.fields {
		if !c.extra {
			names = append(names, c.name)
		}
	}
	return names
}

// ColumnsToDecode returns the set of columns that cannot be read in place, or whose shape must be inferred from their
// data.
func (f *File) NotInPlace() map[string]bool {
	names := map[string]bool{}
	for _, c := range f.fields {
		if errors.Is(c.err, ErrEncoding) || c.column.measured() {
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
func (c Column) measured() bool {
	return slices.ContainsFunc(c.levels, func(l level) bool { return l.measured })
}

// inferShape completes the shape of c by taking the undeclared lengths of its nested lists from the first lists in
// the file.
func (f *File) measure(c *Column) error {
	c.levels = slices.Clone(c.levels)
	c.Fill = make([]byte, c.Field.Type.Size()) // tolerate nulls during inference
	unknown := func(l level) bool { return l.measured && l.size == 0 }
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
		if l.measured {
			l.size = max(l.size, 1) // use 1 if the file contains no lists at this level
			c.Field.Shape[dimension] = l.size
		}
		dimension++
	}
	_, err := batch.NewLayout([]batch.Field{c.Field}, 1)
	return err
}

// listSizeError returns the error for a fixed-size list type whose size is zero or negative.
func wrongSize(size int) error {
	if size < 0 {
		return fmt.Errorf("malformed schema: invalid fixed list size %d", size)
	}
	return fmt.Errorf("%w: fixed-size lists of length 0 cannot be read", ErrUnsupported)
}

// unsupportedTypeError returns the error for a column whose type cannot be read in place. name is the innermost type,
// and levels are the lists and structs that enclose it.
func unsupported(levels []level, name string) error {
	var b strings.Builder
	for i, l := range levels {
		switch {
		case l.kind != fixedSizeList:
			b.WriteString(kinds[l.kind].name + " of ")
		case i > 0 && levels[i-1].kind == fixedSizeList:
		default:
			var sizes []int
			for _, l := range levels[i:] {
				if l.kind != fixedSizeList {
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
func numberOf(f table) (batch.Type, string) {
	kind := f.byte(kindOf)
	switch {
	case f.has(dictionary):
		return 0, "dictionary"
	case kind == integer:
		bits, signed := f.table(typeOf).int32(4), f.table(typeOf).byte(6) != 0
		name := fmt.Sprintf("int%d", bits)
		if !signed {
			name = "u" + name
		}
		var typ batch.Type
		if typ.UnmarshalText([]byte(name)) != nil {
			return 0, name
		}
		return typ, name
	case kind == floating:
		if p := f.table(typeOf).int16(4); p >= 0 && p <= 2 {
			typ := batch.Float16 + batch.Type(p)
			return typ, typ.String()
		}
	case kind == date && f.table(typeOf).has(4) && f.table(typeOf).int16(4) == 0, kind == timeOf && !f.table(typeOf).has(6):
		return batch.Int32, kinds[kind].name // date32 and time32
	case isTemporal(kind):
		return batch.Int64, kinds[kind].name
	case int(kind) < len(kinds) && kind > 0:
		return 0, kinds[kind].name
	}
	return 0, fmt.Sprintf("number %d", kind)
}

// isTemporal reports whether the Arrow type ID kind denotes a date, time, timestamp or duration.
func isTemporal(kind byte) bool {
	return kind == date || kind == timeOf || kind == timestamp || kind == duration
}

// timeUnit returns the unit of a date, time, timestamp or duration field, or 0 for any other type.
func unitOf(f table) time.Duration {
	kind := f.byte(kindOf)
	if !isTemporal(kind) {
		return 0
	}
	unit, typ := 1, f.table(typeOf) // the default is milliseconds, except for timestamps
	if kind == timestamp {
		unit = 0
	}
	if typ.has(4) {
		unit = int(typ.int16(4))
	}
	if kind == date && unit == 0 {
		return 24 * time.Hour
	}
	units := []time.Duration{time.Second, time.Millisecond, time.Microsecond, time.Nanosecond}
	return units[min(max(unit, 0), len(units)-1)]
}

// slotSchemaMetadata is the FlatBuffers slot for custom metadata in the Schema table of Arrow's Schema.fbs.
const schemaMeta = 8

// FlatBuffers slots in the Field table of Arrow's Schema.fbs.
const (
	nameOf     = 4
	kindOf     = 8
	typeOf     = 10
	dictionary = 12
	children   = 14
	metaOf     = 16
)

// Type IDs, from the Type union in Arrow's Schema.fbs.
const (
	integer         = 2
	floating        = 3
	binaryOf        = 4
	utf8            = 5
	boolean         = 6
	decimal         = 7
	date            = 8
	timeOf          = 9
	timestamp       = 10
	list            = 12
	structOf        = 13
	union           = 14
	fixedSizeBinary = 15
	fixedSizeList   = 16
	duration        = 18
	largeBinary     = 19
	largeUTF8       = 20
	largeList       = 21
	binaryView      = 23
	utf8View        = 24
)

// arrowTypes maps each Arrow type ID to the type's name and its number of buffers, excluding those of child arrays.
// See https://arrow.apache.org/docs/format/Columnar.html#buffer-listing-for-each-layout.
var kinds = [...]struct {
	name    string
	buffers int
}{
	1: {"null", 0}, integer: {"int", 2}, floating: {"float", 2}, binaryOf: {"binary", 3}, utf8: {"utf8", 3}, boolean: {"bool", 2},
	decimal: {"decimal", 2}, date: {"date", 2}, timeOf: {"time", 2}, timestamp: {"timestamp", 2}, 11: {"interval", 2}, list: {"list", 2},
	structOf: {"struct", 1}, union: {"union", 1}, fixedSizeBinary: {"fixed_size_binary", 2}, fixedSizeList: {"fixed_size_list", 1},
	17: {"map", 2}, duration: {"duration", 2}, largeBinary: {"large_binary", 3}, largeUTF8: {"large_utf8", 3}, largeList: {"large_list", 2},
	22: {"run_end_encoded", 0}, binaryView: {"binary_view", 2}, utf8View: {"utf8_view", 2}, 25: {"list_view", 3},
	26: {"large_list_view", 3},
}

// layoutCounts counts the arrays (nodes) and buffers that a sequence of columns occupies in an Arrow record batch.
// View and union arrays are also counted separately, because they can have extra buffers that depend on the record
// batch.
type counts struct{ nodes, buffers, views, unions int }

const maxDepth = 64 // maximum type nesting depth, the same as in Arrow's writers

// countField adds the array and buffers of field f, excluding its children, to the running totals. It returns
// ErrUnsupported if the field's type is unknown to this package.
func (s *schema) count(f table) error {
	kind := f.byte(kindOf)
	s.nodes++
	switch {
	case f.has(dictionary):
		s.buffers += 2
		return nil
	case kind == 0 || int(kind) >= len(kinds):
		return fmt.Errorf("%w: unknown Arrow type number %d", ErrUnsupported, kind)
	case kind == union:
		s.buffers += int(f.table(typeOf).int16(4)) & 1 // the offsets of a dense union
		s.unions++
	case kind == binaryView || kind == utf8View:
		s.views++
	}
	s.buffers += kinds[kind].buffers
	return nil
}

// skipField adds the arrays and buffers of field f and its children to the running totals, without creating columns.
// depth is the nesting depth of f.
func (s *schema) skip(f table, depth int) error {
	s.fieldsLeft--
	if s.fieldsLeft < 0 || depth > maxDepth {
		return errors.New("the column type is nested too deeply")
	}
	if err := s.count(f); err != nil {
		if s.unknown == nil {
			s.unknown = fmt.Errorf("an earlier column in the file has an unknown type, so later columns cannot be read: %w", err)
		}
		return nil
	}
	if f.has(dictionary) {
		return nil
	}
	n, child := f.tables(children)
	for i := range n {
		if err := s.skip(child(i), depth+1); err != nil {
			return err
		}
	}
	return nil
}
