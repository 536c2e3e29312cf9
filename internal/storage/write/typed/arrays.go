package typed

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"math/big"
	"slices"
	"strconv"

	"github.com/apache/arrow/go/v15/arrow"
	"github.com/apache/arrow/go/v15/arrow/array"
	"github.com/apache/arrow/go/v15/arrow/bitutil"
	arrowmem "github.com/apache/arrow/go/v15/arrow/memory"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/platform/memory"
	"github.com/shardfeed/shardfeed/internal/value"
	"github.com/shardfeed/shardfeed/internal/value/coltype"
)

// builder accumulates the buffers of an Arrow array. It converts values to the numeric types, time units and struct
// field order of field. It accepts only values that were included when field was inferred.
type builder struct {
	field    coltype.Field
	typ      arrow.DataType
	null     []bool  // whether each value is null
	offsets  []int32 // value boundaries, for variable-length text, bytes and lists
	data     []byte  // the raw values, with one byte per boolean
	children []*builder
	scratch  value.Buffer
}

func newBuilder(f coltype.Field, typ arrow.DataType) *builder {
	b := &builder{field: f, typ: typ}
	switch typ := typ.(type) {
	case *arrow.MapType:
		pair := coltype.Field{Base: coltype.Base{Kind: coltype.Struct}, Of: f.Of}
		b.children = []*builder{newBuilder(pair, typ.Elem())}
	case arrow.NestedType:
		childFields := f.Of
		if f.Kind == coltype.Image {
			childFields = []coltype.Field{{Base: coltype.Base{Kind: coltype.Bytes}}, {Base: coltype.Base{Kind: coltype.Text}}}
		}
		for i, field := range typ.Fields() {
			b.children = append(b.children, newBuilder(childFields[i], field.Type))
		}
	}
	b.reset()
	return b
}

// reset removes all values, but keeps the buffers for reuse.
func (b *builder) reset() {
	b.null = b.null[:0]
	b.data = b.data[:0]
	switch b.typ.ID() {
	case arrow.STRING, arrow.BINARY, arrow.LIST, arrow.MAP:
		b.offsets = append(b.offsets[:0], 0)
	}
	for _, child := range b.children {
		child.reset()
	}
}

// grow makes space for n more values with size bytes of data, or returns an error if they don't fit in memory.
func (b *builder) grow(n, size int) (err error) {
	if b.data, err = memory.Grow(b.data, size); err == nil {
		b.null, err = memory.Grow(b.null, n)
	}
	return err
}

// finishValue records the null flag and end offset of the value whose data was just appended.
func (b *builder) finishValue(isNull bool) error {
	b.null = append(b.null, isNull)
	if b.offsets == nil {
		return nil
	}
	size := len(b.data)
	if b.children != nil {
		size = len(b.children[0].null)
	}
	b.offsets = append(b.offsets, int32(size))
	if size > math.MaxInt32 {
		return errors.New("column data exceeds the limit of 2 GiB per record batch; store less data in each row")
	}
	return nil
}

// addZero appends a zero value, and marks it as null if isNull is true. Non-null zeros serve as placeholders for the
// items of a null fixed-size list.
func (b *builder) addZero(isNull bool) {
	switch typ := b.typ.(type) {
	case *arrow.FixedSizeListType:
		for range typ.Len() {
			b.children[0].addZero(false)
		}
	case *arrow.StructType:
		for _, field := range b.children {
			field.addZero(true)
		}
	case *arrow.NullType:
	case arrow.FixedWidthDataType:
		b.data = append(b.data, make([]byte, max(1, typ.BitWidth()/8))...)
	}
	_ = b.finishValue(isNull) // cannot fail, because the offset has not grown
}

var errTypeMismatch = errors.New("cannot write a value whose type differs from the type of its column")

func (b *builder) add(v []byte) (err error) {
	tag, body, _, err := value.Next(v)
	switch kind := b.field.Kind; {
	case err != nil:
		return err
	case tag == value.Null:
		b.addZero(true)
		return nil
	case kind == coltype.Tagged:
		b.data, err = value.AppendTagged(b.data, v, nil)
	case kind == coltype.List || kind == coltype.Map:
		err = b.addItems(v)
	case kind == coltype.Struct:
		err = b.addFields(tag, body)
	case kind == coltype.Image:
		err = b.addImage(tag, body)
	case kind == coltype.Bool || kind == coltype.Number:
		err = b.addNumber(tag, body)
	case kind == coltype.Decimal && tag == value.Decimal:
		err = b.addDecimal(body)
	case b.field.Unit > 0:
		b.addTime(body)
	case b.offsets != nil || len(body) == b.field.Size && kind == coltype.Bytes:
		b.data, err = memory.Append(b.data, body...)
	default:
		err = errTypeMismatch
	}
	if err != nil {
		return err
	}
	return b.finishValue(false)
}

// addItems appends the items of an encoded list or tensor to the child builder.
func (b *builder) addItems(list []byte) error {
	items := b.children[0]
	before := len(items.null)
	tag, body, _, _ := value.Next(list)
	var err error
	switch {
	case tag == value.Fixed:
		return b.addItems(body)
	case tag == value.Tensor:
		var tensor batch.Column
		if tensor, err = value.TensorOf(list); err == nil {
			err = items.addArrays(tensor.Type, tensor.Shape, tensor.Data)
		}
	case tag == value.Numbers && len(body) > 0:
		t := batch.Type(body[0])
		err = items.addArrays(t, []int{(len(body) - 1) / value.SizeOf(t)}, body[1:])
	case tag == value.List || tag == value.Pair:
		for len(body) > 0 && err == nil {
			var item []byte
			item, body = value.Split(body)
			err = items.add(item)
		}
	default:
		err = errTypeMismatch
	}
	if err == nil && b.field.Size > 0 && len(items.null)-before != b.field.Size {
		return errTypeMismatch
	}
	return err
}

// addArrays splits the array in data along its first dimension, and appends the shape[0] resulting numbers or
// subarrays. t is the element type.
func (b *builder) addArrays(t batch.Type, shape []int, data []byte) (err error) {
	if len(shape) == 1 && (b.field.Kind == coltype.Number || b.field.Kind == coltype.Bool) {
		if err := b.grow(shape[0], shape[0]*value.SizeOf(b.field.Number)); err != nil {
			return err
		}
		b.data = value.AppendAs(b.data, b.field.Number, t, data)
		b.null = append(b.null, make([]bool, shape[0])...)
		return nil
	}
	for i := 0; i < shape[0] && err == nil; i++ {
		size := len(data) / shape[0]
		item := data[i*size:][:size]
		if b.field.Kind == coltype.List && len(shape) > 1 {
			err = errors.Join(b.children[0].addArrays(t, shape[1:], item), b.finishValue(false))
			continue
		}
		b.scratch = b.scratch[:0]
		b.scratch.Numbers(t, shape[1:], item)
		err = b.add(b.scratch)
	}
	return err
}

// addFields appends the fields of an encoded struct, or the key and value of a map entry, to the child builders.
func (b *builder) addFields(tag value.Tag, body []byte) error {
	if tag == value.Pair {
		key, item := value.Split(body)
		return errors.Join(b.children[0].add(key), b.children[1].add(item))
	}
	if tag != value.Struct {
		return errTypeMismatch
	}
	next := body // usually the fields are in order
	for _, field := range b.children {
		var v []byte
		if _, key, rest, _ := value.Next(next); len(next) > 0 && string(key) == field.field.Name {
			v, next = value.Split(rest)
		} else if v = value.Field(body, field.field.Name); v == nil {
			v = encodedNull
		}
		if err := field.add(v); err != nil {
			return err
		}
	}
	return nil
}

func (b *builder) addImage(tag value.Tag, body []byte) error {
	files, names := b.children[0], b.children[1]
	name := []byte(encodedNull)
	if tag == value.Named {
		_, body, name, _ = value.Next(body)
	}
	if err := files.grow(1, len(body)); err != nil {
		return err
	}
	files.data = append(files.data, body...)
	return errors.Join(files.finishValue(len(body) == 0 && tag == value.Named), names.add(name))
}

func (b *builder) addNumber(tag value.Tag, body []byte) error {
	_, text, _, _ := value.Next(body)
	if err := b.grow(1, 8); err != nil {
		return err
	}
	switch {
	case tag == value.Number && len(body) > 1:
		b.data = value.AppendAs(b.data, b.field.Number, batch.Type(body[0]), body[1:])
	case tag == value.Integer && b.field.Number == batch.Uint64:
		n, err := strconv.ParseUint(string(text), 10, 64)
		b.data = binary.NativeEndian.AppendUint64(b.data, n)
		return err
	case (tag == value.Integer || tag == value.Decimal) && b.field.Number == batch.Float64:
		f, err := strconv.ParseFloat(string(text), 64)
		if errors.Is(err, strconv.ErrSyntax) { // a signalling NaN
			f = math.NaN()
		}
		b.data = binary.NativeEndian.AppendUint64(b.data, math.Float64bits(f))
	default:
		return errTypeMismatch
	}
	return nil
}

func (b *builder) addDecimal(body []byte) error {
	_, text, _, _ := value.Next(body)
	digits, scale, _ := value.ParseDecimal(string(text))
	n, ok := new(big.Int).SetString(digits, 10)
	if !ok || scale > b.field.Scale {
		return errTypeMismatch
	}
	if scale < b.field.Scale {
		n.Mul(n, new(big.Int).Exp(big.NewInt(10), big.NewInt(int64(b.field.Scale-scale)), nil))
	}
	size := b.typ.(arrow.FixedWidthDataType).BitWidth() / 8
	if n.BitLen() >= 8*size {
		return fmt.Errorf("decimal %s has too many digits for the column type", text)
	}
	if n.Sign() < 0 { // Arrow stores decimals in two's complement
		n.Add(n, new(big.Int).Lsh(big.NewInt(1), uint(8*size)))
	}
	b.data = append(b.data, make([]byte, size)...)
	slices.Reverse(n.FillBytes(b.data[len(b.data)-size:]))
	return nil
}

// addTime appends an encoded time, converted to the field's unit. If that unit is coarser, it rounds down, as Python
// does; a separate column then preserves the exact value.
func (b *builder) addTime(body []byte) {
	count, unit, _ := value.TimeOf(body)
	if unit >= b.field.Unit {
		count *= int64(unit / b.field.Unit)
	} else if factor := int64(b.field.Unit / unit); count%factor < 0 {
		count = count/factor - 1
	} else {
		count /= factor
	}
	if b.typ.(arrow.FixedWidthDataType).BitWidth() == 32 {
		b.data = binary.NativeEndian.AppendUint32(b.data, uint32(count))
	} else {
		b.data = binary.NativeEndian.AppendUint64(b.data, uint64(count))
	}
}

// arrayData returns the accumulated values as Arrow array data. The result shares the builder's memory, and is valid
// until the next reset.
func (b *builder) arrayData() arrow.ArrayData {
	n := len(b.null)
	if b.typ.ID() == arrow.NULL {
		return array.NewData(b.typ, n, []*arrowmem.Buffer{nil}, nil, n, 0)
	}
	buffers, nulls := []*arrowmem.Buffer{nil}, 0
	if slices.Contains(b.null, true) {
		valid := bitmap(n, func(i int) bool { return !b.null[i] })
		buffers[0] = arrowmem.NewBufferBytes(valid)
		nulls = n - bitutil.CountSetBits(valid, 0, n)
	}
	if b.offsets != nil {
		buffers = append(buffers, arrowmem.NewBufferBytes(arrow.Int32Traits.CastToBytes(b.offsets)))
	}
	var children []arrow.ArrayData
	for _, child := range b.children {
		children = append(children, child.arrayData())
	}
	if b.typ.ID() == arrow.BOOL {
		buffers = append(buffers, arrowmem.NewBufferBytes(bitmap(n, func(i int) bool { return b.data[i] != 0 })))
	} else if b.children == nil {
		buffers = append(buffers, arrowmem.NewBufferBytes(b.data))
	}
	return array.NewData(b.typ, n, buffers, children, nulls, 0)
}

func bitmap(n int, bit func(i int) bool) []byte {
	bits := make([]byte, bitutil.BytesForBits(int64(n)))
	for i := range n {
		bitutil.SetBitTo(bits, i, bit(i))
	}
	return bits
}

// batchColumn returns the accumulated values as a batch column. The field must have a type that batches can store
// directly. The result shares the builder's memory, and is valid until the next reset.
func (b *builder) batchColumn() batch.Column {
	c := batch.Column{Field: b.field.Flat(), Rows: len(b.null), Offsets: b.offsets}
	for b.children != nil {
		b = b.children[0]
	}
	c.Data = b.data
	if c.Offsets == nil && c.Ragged() { // an image column: use the offsets of its bytes field
		c.Offsets = b.offsets
	}
	return c
}
