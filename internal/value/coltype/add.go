package coltype

import (
	"bytes"
	"math"
	"math/bits"
	"strconv"
	"strings"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/value"
)

// Origin describes the source of a value.
type Origin struct {
	// Facts apply to the value and to everything nested in it: FromPython, FromJSON, or none for a value copied from
	// the source.
	Facts Facts
	// Declared is the type of the source column with the same name, or nil. Python has only one integer type, one
	// float type and one time unit. So a time created in Python gets the declared unit, and a struct field gets the
	// declared numeric type, provided that no value changes.
	Declared *Type
	// StoredTimes is true if Python moved times from the source into the value. These times keep their nanosecond
	// precision.
	StoredTimes bool

	isField bool
}

// forItem returns the Origin for the elements of a List or Map. i is 0 for list items and map keys, and 1 for map
// values.
func (o Origin) forItem(kind Kind, i int) Origin {
	if o.Declared == nil || o.Declared.Kind != kind {
		o.Declared = nil
	} else {
		o.Declared = &o.Declared.Of[i]
	}
	return o
}

// forField returns the Origin for the named struct field. hint is the field index to check first.
func (o Origin) forField(name string, hint int) Origin {
	o.isField = true
	if o.Declared == nil || o.Declared.Kind != Struct {
		o.Declared = nil
	} else {
		o.Declared = Find(o.Declared.Of, name, hint)
	}
	return o
}

func (o Origin) declares(kind Kind) bool { return o.Declared != nil && o.Declared.Kind == kind }

// isUntyped reports whether the value may have lost its original numeric type or time unit, because it was created in
// Python or its source has no schema.
func (o Origin) isUntyped() bool {
	return o.Facts&FromPython != 0 || o.Declared != nil && o.Declared.Has(Guessed)
}

// Add widens t so that it can represent the encoded value v. t must not share memory with another Type.
func (t *Type) Add(v []byte, from Origin) { t.add(v, from, 0) }

// maxDepth limits the nesting depth of types. Arrow readers support 64 levels, and a Map uses two.
const maxDepth = 30

func (t *Type) add(v []byte, from Origin, depth int) {
	tag, body, _, _ := value.Next(v) // a malformed value has no tag, and fails when it is written
	switch {
	case tag == value.Null:
		t.Facts |= Nulls | from.Facts
	case t.Kind == Tagged || depth > maxDepth:
		t.observe(&Type{Base: Base{Kind: Tagged}}, from)
	case tag == value.Struct:
		t.addStruct(body, from, depth)
	case tag == value.Fixed:
		t.addList(body, Fixed, from, depth)
	case tag == value.List && isMap(body, from):
		t.addMap(body, from, depth)
	case tag == value.List || tag == value.Numbers:
		t.addList(v, Varying, from, depth)
	case tag == value.Pair:
		t.addList(v, Varying|Inexact, from, depth)
	case tag == value.Tensor:
		tensor, _ := value.TensorOf(v) // a malformed tensor fails when it is written
		t.AddArray(tensor, Tensor, from)
	case tag == value.Number && len(body) > 1:
		t.addNumbers(batch.Type(body[0]), body[1:], from)
	default:
		valueType := scalarType(tag, body, from)
		t.observe(&valueType, from)
	}
}

// observe merges valueType, the type of a single value, into t, without merging child types. It reports whether t and
// valueType have the same Kind afterwards.
func (t *Type) observe(valueType *Type, from Origin) bool {
	valueType.Name = t.Name
	valueType.Facts |= Seen | from.Facts
	if t.Has(Seen) {
		t.mergeShallow(valueType)
	} else {
		valueType.Facts |= t.Facts & (Nulls | Absent | Mixed)
		*t = *valueType
	}
	return t.Kind == valueType.Kind
}

// AddArray is like Add for all rows of the numeric column c at once. shape is Tensor, Fixed or Varying. Boolean
// columns must have the type value.Bool.
func (t *Type) AddArray(c batch.Column, shape Facts, from Origin) {
	for level, size := range c.Shape {
		valueType := Type{Base: Base{Kind: List, Size: size}, Facts: shape}
		if level > 0 && shape == Tensor {
			valueType.Facts = Fixed
		}
		if size == 0 && shape == Tensor { // empty lists would lose the tensor's shape
			valueType.Facts |= Inexact
		}
		if !t.observe(&valueType, from) {
			return
		}
		t = t.child(1, 0)
		from = from.forItem(List, 0)
	}
	if len(c.Data) > 0 {
		t.addNumbers(c.Type, c.Data, Origin{Facts: from.Facts})
	} else if !t.Has(Seen) {
		t.Base = numberBase(c.Type)
	}
}

// child returns the i'th child type of a List or Map. If t has no children yet, it first allocates n of them.
func (t *Type) child(n, i int) *Type {
	if t.Of == nil {
		t.Of = make([]Type, n)
	}
	return &t.Of[i]
}

func (t *Type) addList(v []byte, facts Facts, from Origin, depth int) {
	tag, body, _, _ := value.Next(v)
	valueType := Type{Base: Base{Kind: List}, Facts: facts}
	if tag == value.Numbers && len(body) > 0 {
		valueType.Size = (len(body) - 1) / value.SizeOf(batch.Type(body[0]))
	}
	for rest := body; tag != value.Numbers && len(rest) > 0; valueType.Size++ {
		_, rest = value.Split(rest)
	}
	if !t.observe(&valueType, from) {
		return
	}
	items := t.child(1, 0)
	from = from.forItem(List, 0)
	switch {
	case tag != value.Numbers:
		for len(body) > 0 {
			var item []byte
			item, body = value.Split(body)
			items.add(item, from, depth+1)
		}
	case valueType.Size > 0:
		items.addNumbers(batch.Type(body[0]), body[1:], from)
	case len(body) > 0 && !items.Has(Seen):
		items.Base = numberBase(batch.Type(body[0]))
	}
}

// isMap reports whether an encoded list represents a map: the source schema declares a map, and every item is a
// key-value pair with a non-null key.
func isMap(items []byte, from Origin) bool {
	if !from.declares(Map) {
		return false
	}
	for len(items) > 0 {
		tag, pair, rest, _ := value.Next(items)
		key, _, afterKey, _ := value.Next(pair)
		_, _, extra, err := value.Next(afterKey)
		isPair := tag == value.Pair && err == nil && len(extra) == 0
		if !isPair || key == value.Null {
			return false
		}
		items = rest
	}
	return true
}

func (t *Type) addMap(pairs []byte, from Origin, depth int) {
	if !t.observe(&Type{Base: Base{Kind: Map}}, from) {
		return
	}
	keys, values := t.child(2, 0), t.child(2, 1)
	for len(pairs) > 0 {
		var pair []byte
		_, pair, pairs, _ = value.Next(pairs)
		key, v := value.Split(pair)
		keys.add(key, from.forItem(Map, 0), depth+2)
		values.add(v, from.forItem(Map, 1), depth+2)
	}
}

func (t *Type) addStruct(fields []byte, from Origin, depth int) {
	isFirst := !t.Has(Seen)
	valueType := Type{Base: Base{Kind: Struct}}
	if from.Declared != nil && from.Facts&FromPython == 0 {
		valueType.Facts = from.Declared.Facts & AsJSON // AsJSON lowers the maximum number of fields
	}
	if from.Facts&FromPython != 0 && isFileStruct(fields) {
		valueType.Facts |= AsBytes
		valueType.Of = []Type{{Base: Base{Name: "bytes"}}, {Base: Base{Name: "path"}}}
	}
	if !t.observe(&valueType, from) {
		return
	}
	last, count := -1, 0
	for rest := fields; len(rest) > 0; count++ {
		var key, v []byte
		_, key, rest, _ = value.Next(rest)
		v, rest = value.Split(rest)
		i := last + 1
		if i >= len(t.Of) || t.Of[i].Name != string(key) {
			i = t.findOrAddField(string(key), isFirst)
		}
		if i <= last {
			t.Facts |= Inexact
		}
		last = i
		t.Of[i].add(v, from.forField(t.Of[i].Name, i), depth+1)
	}
	if count != len(t.Of) || t.Has(Inexact) {
		t.markAbsent(fields)
	}
	t.limitFields()
}

// findOrAddField returns the index of the named struct field, adding the field if it is new. Unless this is the first
// value seen (isFirst), a new field is marked Absent, because earlier values lacked it.
func (t *Type) findOrAddField(name string, isFirst bool) int {
	if i := indexByName(t.Of, name, 0); i >= 0 {
		return i
	}
	field := Type{Base: Base{Name: name}}
	if !isFirst {
		field.Facts = Absent
	}
	t.Of = append(t.Of, field)
	return len(t.Of) - 1
}

// markAbsent sets the Absent flag on each field of t that is missing from the encoded struct body fields.
func (t *Type) markAbsent(fields []byte) {
	for i := range t.Of {
		if field := &t.Of[i]; !field.Has(Absent) && value.Field(fields, field.Name) == nil {
			field.Facts |= Absent
		}
	}
}

// isFileStruct reports whether an encoded struct has exactly the fields "bytes" and "path", which is how Hugging Face
// datasets stores audio and video files.
func isFileStruct(fields []byte) bool {
	content, path := value.Field(fields, "bytes"), value.Field(fields, "path")
	if content == nil || path == nil || value.Tag(content[0]) != value.Bytes {
		return false
	}
	for range 4 {
		_, fields = value.Split(fields)
	}
	return len(fields) == 0
}

func numberBase(number batch.Type) Base {
	if number == value.Bool {
		return Base{Kind: Bool}
	}
	return Base{Kind: Number, Number: number}
}

// addNumbers widens t to represent the numbers or booleans in data, which must not be empty.
func (t *Type) addNumbers(number batch.Type, data []byte, from Origin) {
	valueType := Type{Base: numberBase(number)}
	prefersDeclaredType := from.isField && from.declares(Number) && from.isUntyped()
	if prefersDeclaredType && canNarrow(from.Declared.Number, number, data) {
		valueType.Number = from.Declared.Number
	}
	if from.Facts&(FromPython|FromJSON) == 0 || from.Facts&Sized != 0 {
		valueType.Facts |= Sized
	}
	if value.IsSigned(number) || number == batch.Uint64 {
		valueType.recordIntegerRange(number, data)
	}
	t.observe(&valueType, from)
}

// canNarrow reports whether the numbers in data can be converted from srcType to dstType without loss. srcType must
// be int64 or float64, and conversions between integers and floats are not allowed.
func canNarrow(dstType, srcType batch.Type, data []byte) bool {
	if srcType != batch.Int64 && srcType != batch.Float64 || value.IsFloat(dstType) != value.IsFloat(srcType) {
		return false
	}
	for ; len(data) > 0 && dstType != srcType; data = data[8:] {
		if !value.CanRepresent(dstType, value.Float64(srcType, data)) {
			return false
		}
	}
	return true
}

// recordIntegerRange scans the integers in data. It sets the Negative flag if any is negative, and stores in t.Large
// the first integer that float64 cannot represent exactly.
func (t *Type) recordIntegerRange(number batch.Type, data []byte) {
	isSigned := value.IsSigned(number)
	for size := number.Size(); len(data) >= size; data = data[size:] {
		magnitude, sign := value.Bits(number, data), ""
		if magnitude < 1<<53 {
			continue
		}
		if isSigned && int64(magnitude) < 0 {
			t.Facts |= Negative
			magnitude, sign = -magnitude, "-"
		}
		if t.Large == "" && bits.Len64(magnitude)-bits.TrailingZeros64(magnitude) > 53 {
			t.Large = sign + strconv.FormatUint(magnitude, 10)
		}
	}
}

var timeKinds = map[value.Tag]Kind{value.Timestamp: Timestamp, value.Date: Date, value.Time: Time, value.Duration: Duration}

// scalarType returns the Type of the non-container value with the given tag and body.
func scalarType(tag value.Tag, body []byte, from Origin) Type {
	var t Type
	switch tag {
	case value.Text:
		t.Kind = Text
	case value.Bytes:
		t.Kind = Bytes
		t.Size = len(body)
	case value.Photo:
		t.Kind = Image
		t.Facts = Photo
	case value.Image:
		t.Kind = Image
		if !isRGB(body) {
			t.Facts = KeepColorMode
		}
	case value.Named:
		_, file, _, _ := value.Next(body)
		t = scalarType(value.Image, file, from)
		t.Facts |= Named
	case value.JSON:
		t.Kind = Tagged
		if from.declares(JSON) {
			t.Kind = JSON
		}
	case value.Integer:
		t = bigIntegerType(body)
	case value.Decimal:
		t = decimalType(body)
	case value.Timestamp, value.Date, value.Time, value.Duration:
		t = timeType(timeKinds[tag], body, from)
	default:
		t.Kind = Tagged
	}
	return t
}

// isRGB reports whether an image file is known to decode to RGB, which is assumed for JPEG and truecolor PNG files.
func isRGB(file []byte) bool {
	const colorType, trueColor = 25, 2 // the offset of the PNG color type, and its value for RGB
	isPNG := bytes.HasPrefix(file, []byte("\x89PNG")) && len(file) > colorType
	return bytes.HasPrefix(file, []byte("\xff\xd8")) || isPNG && file[colorType] == trueColor
}

// bigIntegerType returns the Type of an encoded integer that overflows int64.
func bigIntegerType(body []byte) Type {
	_, digits, _, _ := value.Next(body)
	n, err := strconv.ParseUint(string(digits), 10, 64)
	if err != nil {
		return Type{Base: Base{Kind: Integer}}
	}
	t := Type{Base: numberBase(batch.Uint64)}
	t.recordIntegerRange(batch.Uint64, batch.Values("", []uint64{n}).Data)
	return t
}

func decimalType(body []byte) Type {
	t := Type{Base: Base{Kind: Decimal}}
	_, text, _, _ := value.Next(body)
	digits, scale, ok := value.ParseDecimal(string(text))
	significant := strings.TrimLeft(digits, "-0")
	t.Scale = scale
	t.Digits = len(significant) - scale
	switch {
	case !ok: // for example NaN, which no decimal precision can represent
		t.Digits = math.MaxInt32
	case significant == "" && digits[0] == '-':
		t.Facts = Inexact
	}
	return t
}

func timeType(kind Kind, body []byte, from Origin) Type {
	count, unit, zone := value.TimeOf(body)
	t := Type{Base: Base{Kind: kind, Unit: unit, Zone: zone}}
	if count > math.MaxInt64/int64(unit) || count < math.MinInt64/int64(unit) {
		t.Facts = OverflowsNanos
	}
	hasSign := len(zone) > 0 && (zone[0] == '+' || zone[0] == '-')
	if hasSign && !strings.Contains(zone, ":") { // a UTC offset in Python's format
		if len(zone) == len("+0100") {
			t.Zone = zone[:3] + ":" + zone[3:]
		} else {
			t.Zone = "UTC"
			t.Facts |= Inexact
		}
	}
	hasUnit := from.declares(kind) || from.declares(Number) && from.Declared.Unit > 0 // batches store times as numbers
	if from.isUntyped() && hasUnit && fitsUnit(count, unit, from.Declared.Unit) {
		t.Unit = from.Declared.Unit
	} else if from.Facts&FromPython != 0 && unit < time.Microsecond && !from.StoredTimes { // a pandas time with nanoseconds
		t.Unit = time.Microsecond
		t.Facts |= Inexact
	}
	return t
}

// fitsUnit reports whether the time count*unit can be expressed exactly as an int64 multiple of newUnit.
func fitsUnit(count int64, unit, newUnit time.Duration) bool {
	if newUnit >= unit {
		return count%int64(newUnit/unit) == 0
	}
	factor := int64(unit / newUnit)
	return math.MinInt64/factor <= count && count <= math.MaxInt64/factor
}
