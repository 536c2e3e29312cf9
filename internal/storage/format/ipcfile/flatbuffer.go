package ipcfile

import (
	"fmt"

	flatbuffers "github.com/google/flatbuffers/go"
)

// table wraps a FlatBuffers table. Its methods identify a field by its slot, which is the field's vtable offset (4,
// 6, 8, ...) as in Arrow's generated code. They panic on out-of-range offsets, so call them inside Guard.
type table struct{ flatbuffers.Table }

func rootTable(b []byte) table {
	return table{flatbuffers.Table{Bytes: b, Pos: flatbuffers.GetUOffsetT(b)}}
}

func (t table) has(slot flatbuffers.VOffsetT) bool { return t.Offset(slot) != 0 }

func (t table) byte(slot flatbuffers.VOffsetT) byte { return t.GetByteSlot(slot, 0) }

func (t table) int16(slot flatbuffers.VOffsetT) int16 { return t.GetInt16Slot(slot, 0) }

func (t table) int32(slot flatbuffers.VOffsetT) int32 { return t.GetInt32Slot(slot, 0) }

func (t table) int64(slot flatbuffers.VOffsetT) int64 { return t.GetInt64Slot(slot, 0) }

// bytes returns the string field in slot without copying it, or nil if the field is absent.
func (t table) bytes(slot flatbuffers.VOffsetT) []byte {
	o := flatbuffers.UOffsetT(t.Offset(slot))
	if o == 0 {
		return nil
	}
	return t.ByteVector(o + t.Pos)
}

// table returns the nested table or union value in slot, or an empty table if the field is absent.
func (t table) table(slot flatbuffers.VOffsetT) table {
	o := flatbuffers.UOffsetT(t.Offset(slot))
	if o == 0 {
		return table{flatbuffers.Table{Bytes: []byte{4, 0, 0, 0, 4, 0, 0, 0}, Pos: 4}}
	}
	return table{flatbuffers.Table{Bytes: t.Bytes, Pos: t.Indirect(o + t.Pos)}}
}

// vector returns the raw bytes of the vector in slot, or nil if the field is absent. size is the element size in
// bytes.
func (t table) vector(slot flatbuffers.VOffsetT, size int) []byte {
	o := flatbuffers.UOffsetT(t.Offset(slot))
	if o == 0 {
		return nil
	}
	start, n := int64(t.Vector(o)), int64(t.VectorLen(o))
	if n > (int64(len(t.Bytes))-start)/int64(size) {
		panic(fmt.Sprintf("flatbuffer vector length %d is out of range for %d bytes of metadata", n, len(t.Bytes)))
	}
	return t.Bytes[start : start+n*int64(size)]
}

// tables returns the length of the table vector in slot, and a function that returns element i. It avoids allocating
// a slice, because a malicious file can contain many long vectors that share the same bytes.
func (t table) tables(slot flatbuffers.VOffsetT) (n int, at func(i int) table) {
	const size = flatbuffers.SizeUOffsetT
	n = len(t.vector(slot, size)) / size
	if n == 0 {
		return 0, nil
	}
	first := t.Vector(flatbuffers.UOffsetT(t.Offset(slot)))
	return n, func(i int) table {
		return table{flatbuffers.Table{Bytes: t.Bytes, Pos: t.Indirect(first + flatbuffers.UOffsetT(i*size))}}
	}
}
