package arrow

import (
	"cmp"
	"encoding/json"
	"fmt"
	"time"

	"github.com/apache/arrow/go/v15/arrow"
	arrays "github.com/apache/arrow/go/v15/arrow/array"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/files/mmap"
	"github.com/shardfeed/shardfeed/internal/platform/memory"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
	"github.com/shardfeed/shardfeed/internal/value"
)

// encoder converts the elements of Arrow arrays of one type to the binary encoding of package value.
type encoder struct {
	tag         value.Tag
	numberType  batch.Type    // the storage type of numbers and time values
	unit        time.Duration // the time unit, unless the array specifies one
	timeZone    string
	isFixedSize bool // whether the type is a fixed-size list
	name        string
	children    []*encoder
	isMapped    bool // whether the arrays are memory-mapped

	meaning       value.Meaning // shardfeed's annotation in the field's metadata
	keepsFileName bool          // whether images keep their file names

	// The remaining fields are used to report the declared type.
	storedType    arrow.DataType
	originalField arrow.Field     // the field before it was converted to Parquet, if it was
	feature       ipcfile.Feature // the Hugging Face feature
}

// underlyingType returns t without any dictionary encoding, run-end encoding or extension type wrapper.
func underlyingType(t arrow.DataType) arrow.DataType {
	switch t := t.(type) {
	case *arrow.DictionaryType:
		return underlyingType(t.ValueType)
	case *arrow.RunEndEncodedType:
		return underlyingType(t.Encoded())
	case arrow.ExtensionType:
		return underlyingType(t.StorageType())
	}
	return t
}

// newEncoder returns an encoder for field, whose dotted column name is path. f provides the schema's metadata. For
// Parquet, which loses type details, originalField is the field in the writer's Arrow schema. Otherwise it equals
// field.
func newEncoder(f *ipcfile.File, path string, field, originalField arrow.Field) (*encoder, error) {
	typ, original := underlyingType(field.Type), underlyingType(originalField.Type)
	isCount := typ.ID() == arrow.INT64 && original.ID() == arrow.DURATION
	if isCount {
		typ = original
	}
	e := &encoder{name: field.Name, isMapped: f.Data != nil, storedType: typ, originalField: originalField, meaning: meaningOf(originalField)}
	e.meaning.AsCount = e.meaning.AsCount || isCount
	e.setType(typ)
	if t, ok := original.(*arrow.TimestampType); ok {
		e.timeZone = t.TimeZone
	}
	feature, err := f.Feature(path)
	if err != nil {
		return nil, err
	}
	e.feature = feature
	if e.tag == value.Number {
		return e, nil
	}
	e.isFixedSize = original.ID() == arrow.FIXED_SIZE_LIST && !e.meaning.Varies || feature.Fixed
	fields, originalFields := childFields(typ), childFields(original)
	if len(originalFields) != len(fields) {
		originalFields = fields
	}
	for i, child := range fields {
		name := path
		if e.tag == value.Struct {
			name += "." + child.Name
		}
		childEncoder, err := newEncoder(f, name, child, originalFields[i])
		if err != nil {
			return nil, err
		}
		e.children = append(e.children, childEncoder)
	}
	switch extension, _ := field.Metadata.GetValue(ipcfile.Extension); {
	case typ.ID() == arrow.MAP:
		e.children[0].tag = value.Pair
	case e.tag == value.Text && (extension == ipcfile.JSONType || feature.JSON) && !feature.Encoded:
		e.tag = value.JSON
	case feature.Image && (e.tag == value.Bytes || isBytesAndPath(fields)):
		e.tag = value.Image
	}
	return e, nil
}

// isBytesAndPath reports whether fields form the {bytes, path} struct in which Hugging Face datasets store a file.
func isBytesAndPath(fields []arrow.Field) bool {
	return len(fields) == 2 && fields[0].Name == "bytes" && fields[1].Name == "path"
}

func meaningOf(field arrow.Field) value.Meaning {
	text, _ := field.Metadata.GetValue(ipcfile.MeaningKey)
	return value.ParseMeaning(text)
}

// keepFileNames makes e and its children encode each image together with its file name, if one is stored.
func (e *encoder) keepFileNames() {
	e.keepsFileName = e.tag == value.Image && len(e.children) == 2
	for _, child := range e.children {
		child.keepFileNames()
	}
}

func childFields(t arrow.DataType) []arrow.Field {
	if t, ok := t.(arrow.NestedType); ok {
		return t.Fields()
	}
	return nil
}

var tags = map[arrow.Type]value.Tag{
	arrow.NULL: value.Null, arrow.BOOL: value.Number, arrow.STRUCT: value.Struct,
	arrow.STRING: value.Text, arrow.LARGE_STRING: value.Text, arrow.STRING_VIEW: value.Text,
	arrow.BINARY: value.Bytes, arrow.LARGE_BINARY: value.Bytes, arrow.BINARY_VIEW: value.Bytes, arrow.FIXED_SIZE_BINARY: value.Bytes,
	arrow.DECIMAL128: value.Decimal, arrow.DECIMAL256: value.Decimal, arrow.DATE32: value.Date, arrow.DATE64: value.Date,
	arrow.TIME32: value.Time, arrow.TIME64: value.Time, arrow.TIMESTAMP: value.Timestamp, arrow.DURATION: value.Duration,
}

func (e *encoder) setType(t arrow.DataType) {
	e.tag = tags[t.ID()]
	e.numberType = numericTypes[t.ID()]
	e.unit = unitOf(t)
	if e.tag == 0 && e.numberType != 0 {
		e.tag = value.Number
	}
	if _, ok := t.(arrow.ListLikeType); ok {
		e.tag = value.List
	}
}

// unitOf returns the unit of a date, time or duration type, or 0 for other types.
func unitOf(t arrow.DataType) time.Duration {
	switch t := underlyingType(t).(type) {
	case *arrow.Date32Type:
		return 24 * time.Hour
	case *arrow.Date64Type:
		return time.Millisecond
	case arrow.TemporalWithUnit:
		return t.TimeUnit().Multiplier()
	}
	return 0
}

// add encodes element i of a, and appends it to the buffer. It panics if the array is malformed; use ipcfile.Guard to
// recover.
func (e *encoder) add(to *value.Buffer, a arrow.Array, i int) {
	if i < 0 || i >= a.Len() {
		panic(fmt.Sprintf("index %d is out of range for an Arrow array of length %d", i, a.Len()))
	} else if len(*to) > format.MaxBlockBytes { // a small file can encode lists of a billion nulls
		panic(fmt.Sprintf("a block of rows exceeds the size limit of %d bytes", format.MaxBlockBytes))
	}
	grow(to, 0)
	if e.tag == value.Null || a.IsNull(i) {
		e.addNull(to)
		return
	}
	switch a := a.(type) {
	case arrays.ExtensionArray:
		e.add(to, a.Storage(), i)
	case *arrays.Dictionary:
		e.add(to, a.Dictionary(), a.GetValueIndex(i))
	case *arrays.RunEndEncoded:
		e.add(to, a.Values(), a.GetPhysicalIndex(i))
	case *arrays.SparseUnion:
		e.children[a.ChildID(i)].add(to, a.Field(a.ChildID(i)), i)
	case *arrays.DenseUnion:
		e.children[a.ChildID(i)].add(to, a.Field(a.ChildID(i)), int(a.ValueOffset(i)))
	case *arrays.Struct:
		e.addStruct(to, a, i)
	case arrays.ListLike:
		begin := len(*to)
		e.addList(to, a, i)
		if e.meaning.Tensor {
			e.toTensor(to, begin)
		}
	case *arrays.Boolean:
		to.Bool(a.Value(i))
	case interface{ Value(int) string }:
		if e.meaning.Tagged {
			to.ParseTagged([]byte(a.Value(i)), nil)
		} else {
			grow(to, len(a.Value(i)))
			begin := to.Begin(e.tag)
			*to = append(*to, a.Value(i)...)
			to.End(begin)
		}
	case interface{ Value(int) []byte }:
		grow(to, len(a.Value(i)))
		if e.tag == value.Numbers {
			to.Typed(e.tag, e.numberType, e.prefetch(a.Value(i)))
		} else {
			to.Add(e.tag, e.prefetch(a.Value(i)))
		}
	case *arrays.Decimal128:
		addDecimal(to, a.Value(i).BigInt(), a.DataType())
	case *arrays.Decimal256:
		addDecimal(to, a.Value(i).BigInt(), a.DataType())
	default:
		e.addNumber(to, a, i)
	}
}

// grow makes space in the buffer for a scalar, or a value with a body of n bytes. It panics if there is not enough memory.
func grow(to *value.Buffer, n int) {
	const maxScalarBytes = 64
	var err error
	if *to, err = memory.Grow(*to, n+maxScalarBytes); err != nil {
		panic(err)
	}
}

// toTensor re-encodes the nested list at offset begin of the buffer as a tensor. A list that contains nulls is left
// unchanged.
func (e *encoder) toTensor(to *value.Buffer, begin int) {
	tensor, err := value.Array((*to)[begin:])
	if err != nil {
		return
	}
	for e.tag == value.List {
		e = e.children[0]
	}
	kind := "number"
	if e.numberType == value.Bool {
		kind = "bool"
	}
	*to = (*to)[:begin]
	to.Row(tensor, kind, 0, nil)
}

func (e *encoder) addNull(to *value.Buffer) {
	switch {
	case e.meaning.Nulls == value.NullsAreList:
		to.Add(value.Null, []byte{byte(value.List)})
	case e.meaning.Nulls == value.NullsStay || e.meaning.Tagged:
		to.Add(value.Null, nil)
	case e.tag == value.Null && e.meaning.Typed: // match a flattened null column written by another program
		to.Typed(value.Null, batch.Float64, nil)
	case e.tag == value.Number:
		to.Typed(value.Null, e.numberType, nil)
	case e.tag == value.Numbers:
		to.Add(value.Null, []byte{byte(value.List)})
	case e.tag == value.Text || e.tag == value.Bytes || e.tag == value.List:
		to.Add(value.Null, []byte{byte(e.tag)})
	default:
		to.Add(value.Null, nil)
	}
}

func (e *encoder) addStruct(to *value.Buffer, a *arrays.Struct, i int) {
	if e.tag == value.Image {
		e.addImage(to, a.Field(0), a.Field(1), i)
		return
	}
	defer to.End(to.Begin(e.tag))
	for k, field := range e.children {
		if field.meaning.Optional && (field.tag == value.Null || a.Field(k).IsNull(i)) {
			continue
		}
		if e.tag == value.Struct {
			to.Text(field.name)
		}
		field.add(to, a.Field(k), i)
	}
}

func (e *encoder) addImage(to *value.Buffer, files, names arrow.Array, i int) {
	if e.keepsFileName && names.IsValid(i) {
		defer to.End(to.Begin(value.Named))
		defer e.children[1].add(to, names, i)
	}
	begin := len(*to)
	if files.IsNull(i) && names.IsValid(i) {
		to.Add(value.Image, nil) // the image has a path, but no bytes
	} else {
		e.children[0].add(to, files, i)
	}
	if e.meaning.Photo && value.Tag((*to)[begin]) == value.Image {
		(*to)[begin] = byte(value.Photo)
	}
}

func (e *encoder) addList(to *value.Buffer, a arrays.ListLike, i int) {
	if e.isFixedSize {
		defer to.End(to.Begin(value.Fixed))
	}
	itemEncoder, items := e.children[0], a.ListValues()
	begin, end := a.ValueOffsets(i)
	if begin < 0 || begin > end || end > int64(items.Len()) {
		panic(fmt.Sprintf("list offsets %d to %d are out of range for %d items", begin, end, items.Len()))
	}
	if itemEncoder.tag == value.Number && numericTypes[items.DataType().ID()] != 0 && items.NullN() == 0 {
		numbers := itemEncoder.numberBytes(items, int(begin), int(end))
		grow(to, len(numbers))
		to.Typed(value.Numbers, itemEncoder.numberType, numbers)
		return
	}
	defer to.End(to.Begin(value.List))
	for k := begin; k < end; k++ {
		itemEncoder.add(to, items, int(k))
	}
}

func addDecimal(to *value.Buffer, digits fmt.Stringer, t arrow.DataType) {
	defer to.End(to.Begin(value.Decimal))
	to.Text(fmt.Sprintf("%ve%d", digits, -t.(arrow.DecimalType).GetScale()))
}

// addNumber encodes element i of a, which is a number, a time value or an interval.
func (e *encoder) addNumber(to *value.Buffer, a arrow.Array, i int) {
	switch {
	case e.tag == value.Number:
		to.Typed(value.Number, e.numberType, e.numberBytes(a, i, i+1))
	case e.unit > 0:
		defer to.End(to.Begin(e.tag))
		to.Typed(value.Number, e.numberType, e.numberBytes(a, i, i+1))
		to.Int(int64(cmp.Or(unitOf(a.DataType()), e.unit)))
		if e.tag == value.Timestamp {
			to.Text(e.timeZone)
		}
	default: // an interval
		if text, err := json.Marshal(a.GetOneForMarshal(i)); err == nil {
			to.Add(value.JSON, text)
		} else {
			to.Add(value.Bad, []byte(err.Error()))
		}
	}
}

// numberBytes returns the raw bytes of elements [begin, end) of the numeric array a.
func (e *encoder) numberBytes(a arrow.Array, begin, end int) []byte {
	if begin == end {
		return nil
	}
	d, size := a.Data(), max(1, e.numberType.Size())
	return e.prefetch(d.Buffers()[1].Bytes()[(d.Offset()+begin)*size : (d.Offset()+end)*size])
}

// prefetch asks the kernel to read data ahead if it is large and memory-mapped, to avoid faulting it in one page at a
// time. It returns data.
func (e *encoder) prefetch(data []byte) []byte {
	if e.isMapped && len(data) >= 16<<10 {
		mmap.WillNeed(data)
	}
	return data
}
