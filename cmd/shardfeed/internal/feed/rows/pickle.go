package rows

import (
	"encoding/binary"
	"math"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/encoding/float16"
	"github.com/shardfeed/shardfeed/internal/value"
)

// pickle is a buffer for building data in Python's pickle format. It never uses opcodes that import modules or call
// functions.
type pickle []byte

const (
	opMark   = '(' // begins the items of opList, opDict or opTuple
	opList   = 'l'
	opDict   = 'd'
	opTuple  = 't'
	opObject = 'Q' // passes a tuple to persistent_load in _feed/rows.py
	opNone   = 'N'
	opTrue   = 0x88
	opFalse  = 0x89
	opInt32  = 'J'
	opLong   = 0x8a
	opFloat  = 'G'
	opText   = 'X'
	opBytes  = 'B'
	opFrame  = 0x95 // followed by the number of bytes that the unpickler can read at once
	opStop   = '.'
)

func (p *pickle) writeOp(codes ...byte) { *p = append(*p, codes...) }

// writeSized writes the opcode op, which is opText or opBytes, followed by the length of data and data itself.
func (p *pickle) writeSized(op byte, data []byte) {
	*p = append(binary.LittleEndian.AppendUint32(append(*p, op), uint32(len(data))), data...)
}

func (p *pickle) writeString(s string) { p.writeSized(opText, []byte(s)) }

func (p *pickle) writeBool(b bool) {
	if b {
		p.writeOp(opTrue)
	} else {
		p.writeOp(opFalse)
	}
}

func (p *pickle) writeInt(n int64) {
	if n == int64(int32(n)) {
		*p = binary.LittleEndian.AppendUint32(append(*p, opInt32), uint32(n))
	} else {
		*p = binary.LittleEndian.AppendUint64(append(*p, opLong, 8), uint64(n))
	}
}

// writeIntTuple writes values as a Python tuple of integers.
func (p *pickle) writeIntTuple(values ...int) {
	p.writeOp(opMark)
	for _, n := range values {
		p.writeInt(int64(n))
	}
	p.writeOp(opTuple)
}

func (p *pickle) writeFloat(f float64) {
	*p = binary.BigEndian.AppendUint64(append(*p, opFloat), math.Float64bits(f))
}

// beginObject starts a value that pickle cannot represent directly, such as an image. Python's persistent_load (in
// _feed/rows.py) constructs it from kind and a list of arguments. Write the arguments next, and then call endObject.
func (p *pickle) beginObject(kind string) {
	p.writeOp(opMark)
	p.writeString(kind)
}

func (p *pickle) endObject() { p.writeOp(opTuple, opObject) }

// writeNumber reads one value of type t from the start of data, and writes it as a Python bool, int or float.
func (p *pickle) writeNumber(t batch.Type, data []byte) {
	switch order := binary.NativeEndian; t {
	case value.Bool:
		p.writeBool(data[0] != 0)
	case batch.Int8:
		p.writeInt(int64(int8(data[0])))
	case batch.Int16:
		p.writeInt(int64(int16(order.Uint16(data))))
	case batch.Int32:
		p.writeInt(int64(int32(order.Uint32(data))))
	case batch.Int64:
		p.writeInt(int64(order.Uint64(data)))
	case batch.Uint8:
		p.writeInt(int64(data[0]))
	case batch.Uint16:
		p.writeInt(int64(order.Uint16(data)))
	case batch.Uint32:
		p.writeInt(int64(order.Uint32(data)))
	case batch.Uint64: // an extra zero byte keeps the value positive
		*p = append(binary.LittleEndian.AppendUint64(append(*p, opLong, 9), order.Uint64(data)), 0)
	case batch.Float16:
		p.writeFloat(float64(float16.Float32(order.Uint16(data))))
	case batch.Float32:
		p.writeFloat(float64(math.Float32frombits(order.Uint32(data))))
	case batch.Float64:
		p.writeFloat(math.Float64frombits(order.Uint64(data)))
	}
}
