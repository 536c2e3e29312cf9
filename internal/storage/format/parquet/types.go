package parquet

import (
	"encoding/binary"
	"math/big"
	"time"

	"github.com/apache/arrow/go/v15/arrow"
	"github.com/apache/arrow/go/v15/arrow/decimal128"
	"github.com/apache/arrow/go/v15/arrow/decimal256"
	"github.com/parquet-go/parquet-go"
	pq "github.com/parquet-go/parquet-go/format"
)

// leaf describes a leaf column of a Parquet schema, and how its values map to Arrow.
type leaf struct {
	column        *parquet.Column
	typ           arrow.DataType
	width         int                             // the size of a decoded value in bytes, or 0 if it varies
	outputWidth   int                             // the size of a value in an output batch, or 0 if it varies
	convert       func(w valueBuffer) valueBuffer // converts values to Arrow's layout; nil if they already match
	isRepeated    bool
	maxDefinition byte // the definition level of non-null values
}

// physicalTypes maps Parquet's physical types to Arrow types, for columns without a logical type.
var physicalTypes = map[parquet.Kind]arrow.DataType{
	parquet.Boolean: arrow.FixedWidthTypes.Boolean, parquet.Int32: arrow.PrimitiveTypes.Int32, parquet.Int64: arrow.PrimitiveTypes.Int64,
	parquet.Int96: arrow.FixedWidthTypes.Timestamp_ns, parquet.Float: arrow.PrimitiveTypes.Float32, parquet.Double: arrow.PrimitiveTypes.Float64,
	parquet.ByteArray: arrow.BinaryTypes.Binary,
}

var units = map[string]arrow.TimeUnit{"MILLIS": arrow.Millisecond, "MICROS": arrow.Microsecond, "NANOS": arrow.Nanosecond}

// newLeaf returns the leaf for column c, deriving its Arrow type from c's physical and logical types.
func newLeaf(c *parquet.Column) *leaf {
	l := &leaf{column: c, isRepeated: c.MaxRepetitionLevel() > 0, maxDefinition: byte(c.MaxDefinitionLevel())}
	t := c.Type()
	l.typ = physicalTypes[t.Kind()]
	switch t.Kind() {
	case parquet.Boolean:
		l.convert = unpackBits
	case parquet.FixedLenByteArray:
		l.typ = &arrow.FixedSizeBinaryType{ByteWidth: t.Length()}
	}
	if logical := t.LogicalType(); logical != nil {
		switch t := logical.Value.(type) {
		case *pq.NullType:
			l.typ = arrow.Null
		case *pq.StringType, *pq.EnumType, *pq.JsonType:
			l.typ = arrow.BinaryTypes.String
		case *pq.DateType:
			l.typ = arrow.FixedWidthTypes.Date32
		case *pq.TimestampType:
			l.typ = &arrow.TimestampType{Unit: units[t.Unit.String()]}
		case *pq.TimeType:
			l.typ = &arrow.Time64Type{Unit: units[t.Unit.String()]}
			if t.Unit.String() == "MILLIS" {
				l.typ = arrow.FixedWidthTypes.Time32ms
			}
		case *pq.Float16Type:
			l.typ = arrow.FixedWidthTypes.Float16
		case *pq.IntType:
			l.typ = integers[*t]
			if t.BitWidth < 32 {
				l.convert = func(w valueBuffer) valueBuffer { return narrow(w, int(t.BitWidth)/8) }
			}
		case *pq.DecimalType:
			kind, width := c.Type().Kind(), c.Type().Length()
			l.typ = &arrow.Decimal128Type{Precision: t.Precision, Scale: t.Scale}
			l.convert = func(w valueBuffer) valueBuffer { return convertDecimals(w, kind, width, decimal128.FromBigInt) }
			if t.Precision > decimal128.MaxPrecision {
				l.typ = &arrow.Decimal256Type{Precision: t.Precision, Scale: t.Scale}
				l.convert = func(w valueBuffer) valueBuffer { return convertDecimals(w, kind, width, decimal256.FromBigInt) }
			}
		}
	}
	if t, ok := l.typ.(arrow.FixedWidthDataType); ok {
		l.width = (t.BitWidth() + 7) / 8
	}
	l.outputWidth = l.width
	if arrow.IsDecimal(l.typ.ID()) {
		l.outputWidth = 8
	} else if l.isInt96() {
		l.width = 12
	}
	return l
}

func (l *leaf) isInt96() bool {
	return l.column.Type().Kind() == parquet.Int96 && l.typ.ID() == arrow.TIMESTAMP
}

// restoreTimeZone sets the time zone of a timestamp column to the one that the file declares, if any. It returns the
// leaf's resulting Arrow type.
func (l *leaf) restoreTimeZone() arrow.DataType {
	stored := l.column.Type()
	if stored.Kind() == parquet.Int96 { // INT96 timestamps have no time zone
		l.typ = &arrow.TimestampType{Unit: arrow.Nanosecond}
	}
	if stored.LogicalType() == nil {
		return l.typ
	}
	if t, ok := stored.LogicalType().Value.(*pq.TimestampType); ok && t.IsAdjustedToUTC {
		l.typ = &arrow.TimestampType{Unit: units[t.Unit.String()], TimeZone: "UTC"}
	}
	return l.typ
}

var integers = map[pq.IntType]arrow.DataType{
	{BitWidth: 8, IsSigned: true}: arrow.PrimitiveTypes.Int8, {BitWidth: 16, IsSigned: true}: arrow.PrimitiveTypes.Int16,
	{BitWidth: 32, IsSigned: true}: arrow.PrimitiveTypes.Int32, {BitWidth: 64, IsSigned: true}: arrow.PrimitiveTypes.Int64,
	{BitWidth: 8}: arrow.PrimitiveTypes.Uint8, {BitWidth: 16}: arrow.PrimitiveTypes.Uint16,
	{BitWidth: 32}: arrow.PrimitiveTypes.Uint32, {BitWidth: 64}: arrow.PrimitiveTypes.Uint64,
}

// unpackBits expands bit-packed booleans to one byte each.
func unpackBits(w valueBuffer) valueBuffer {
	bits := w.data
	w.data = make([]byte, 8*len(bits))
	for i := range w.data {
		w.data[i] = bits[i/8] >> (i % 8) & 1
	}
	return w
}

// narrow truncates each 32-bit integer in w to its low width bytes.
func narrow(w valueBuffer, width int) valueBuffer {
	wide := w.data
	w.data = make([]byte, 0, len(wide)/4*width)
	for ; len(wide) >= 4; wide = wide[4:] {
		w.data = append(w.data, wide[:width]...)
	}
	return w
}

// convertInt96 converts INT96 timestamps (nanoseconds within a day, and a Julian day) to int64 Unix times, and
// returns their unit. The unit is nanoseconds, or microseconds if any time is outside the years 1677 to 2262.
func convertInt96(data []byte) ([]byte, arrow.TimeUnit) {
	const epoch, day = 2440588, 24 * 3600
	nanos := make([]int64, len(data)/12)
	micros := make([]int64, len(data)/12)
	fit := true
	for i := range nanos {
		nanosOfDay, days := int64(binary.LittleEndian.Uint64(data[12*i:])), int64(int32(binary.LittleEndian.Uint32(data[12*i+8:])))
		if days == 0 && nanosOfDay == 0 { // a null
			continue
		}
		t := time.Unix((days-epoch)*day, nanosOfDay)
		nanos[i], micros[i] = t.UnixNano(), t.UnixMicro()
		fit = fit && time.Unix(0, nanos[i]).Equal(t)
	}
	if fit {
		return arrow.GetBytes(nanos), arrow.Nanosecond
	}
	return arrow.GetBytes(micros), arrow.Microsecond
}

// convertDecimals converts the unscaled Parquet decimals in w to the Arrow decimal type T. kind is their physical
// type, and width is their size in bytes if they are fixed-length byte arrays.
func convertDecimals[T decimal128.Num | decimal256.Num](w valueBuffer, kind parquet.Kind, width int, convert func(*big.Int) T) valueBuffer {
	var numbers []T
	add := func(v *big.Int) { numbers = append(numbers, convert(v)) }
	bytes := func(b []byte) { // b is a big-endian two's complement integer
		v := new(big.Int).SetBytes(b)
		if len(b) > 0 && b[0] >= 128 {
			v.Sub(v, new(big.Int).Lsh(big.NewInt(1), uint(8*len(b))))
		}
		add(v)
	}
	switch kind {
	case parquet.Int32:
		for _, v := range arrow.GetData[int32](w.data) {
			add(big.NewInt(int64(v)))
		}
	case parquet.Int64:
		for _, v := range arrow.GetData[int64](w.data) {
			add(big.NewInt(v))
		}
	case parquet.FixedLenByteArray:
		for ; len(w.data) >= width; w.data = w.data[width:] {
			bytes(w.data[:width])
		}
	default:
		for i := range len(w.offsets) - 1 {
			bytes(w.data[w.offsets[i]:w.offsets[i+1]])
		}
	}
	return valueBuffer{data: arrow.GetBytes(numbers)}
}
