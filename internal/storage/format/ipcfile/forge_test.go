package ipcfile

import (
	"encoding/binary"
	"os"
	"path/filepath"
	"testing"

	flatbuffers "github.com/google/flatbuffers/go"
)

// fileSpec describes the raw layout of an Arrow IPC file with one record batch. Tests use it to build malformed or
// unusual files that Arrow's writer cannot produce.
type fileSpec struct {
	fields     []fieldSpec
	version    int16 // metadata version: 3 is V4, 4 is V5
	bigEndian  bool  // whether the schema declares big-endian byte order
	noMarker   bool  // omit the continuation marker, as before Arrow 0.15
	compressed bool

	rows     int64
	nodes    [][2]int64 // length and null count of each array
	buffers  [][2]int64 // offset and length of each buffer
	variadic []int64
	body     []byte

	bodyLength int64 // declared body length; 0 means the actual length
	kind       byte  // message type; 0 means a record batch
	duplicates int   // number of duplicate footer entries for the record batch

	// Optional hooks: footer modifies the encoded footer, and block overrides the record batch's location in the
	// footer.
	footer func(footer []byte)
	block  func(offset int64, meta int32, body int64) (int64, int32, int64)
}

// fieldSpec describes a field in an Arrow schema.
type fieldSpec struct {
	name     string
	kind     byte
	typ      func(b *flatbuffers.Builder)
	dict     bool
	children []fieldSpec
}

func intField(name string, bits int32, signed bool) fieldSpec {
	return fieldSpec{name: name, kind: typeInt, typ: func(b *flatbuffers.Builder) {
		b.PrependInt32Slot(0, bits, 0)
		b.PrependBoolSlot(1, signed, false)
	}}
}

func fixedSizeListField(size int32, elem fieldSpec) fieldSpec {
	f := fieldSpec{name: elem.name, kind: typeFixedSizeList, typ: func(b *flatbuffers.Builder) { b.PrependInt32Slot(0, size, 0) }}
	elem.name = "item"
	f.children = []fieldSpec{elem}
	return f
}

func (f fieldSpec) build(b *flatbuffers.Builder) flatbuffers.UOffsetT {
	var children []flatbuffers.UOffsetT
	for _, c := range f.children {
		children = append(children, c.build(b))
	}
	kids, name := buildOffsetVector(b, children), b.CreateString(f.name)
	b.StartObject(2)
	if f.typ != nil {
		f.typ(b)
	}
	typ := b.EndObject()
	b.StartObject(1)
	dict := b.EndObject()
	b.StartObject(7)
	b.PrependUOffsetTSlot(0, name, 0)
	b.PrependByteSlot(2, f.kind, 0)
	b.PrependUOffsetTSlot(3, typ, 0)
	if f.dict {
		b.PrependUOffsetTSlot(4, dict, 0)
	}
	b.PrependUOffsetTSlot(5, kids, 0)
	return b.EndObject()
}

func buildOffsetVector(b *flatbuffers.Builder, offsets []flatbuffers.UOffsetT) flatbuffers.UOffsetT {
	b.StartVector(4, len(offsets), 4)
	for i := len(offsets) - 1; i >= 0; i-- {
		b.PrependUOffsetT(offsets[i])
	}
	return b.EndVector(len(offsets))
}

func buildPairVector(b *flatbuffers.Builder, pairs [][2]int64) flatbuffers.UOffsetT {
	b.StartVector(16, len(pairs), 8)
	for i := len(pairs) - 1; i >= 0; i-- {
		b.PrependInt64(pairs[i][1])
		b.PrependInt64(pairs[i][0])
	}
	return b.EndVector(len(pairs))
}

// encodeMessage returns the record batch's length-prefixed metadata.
func (f fileSpec) encodeMessage() []byte {
	b := flatbuffers.NewBuilder(0)
	nodes, buffers := buildPairVector(b, f.nodes), buildPairVector(b, f.buffers)
	b.StartVector(8, len(f.variadic), 8)
	for i := len(f.variadic) - 1; i >= 0; i-- {
		b.PrependInt64(f.variadic[i])
	}
	variadic := b.EndVector(len(f.variadic))
	b.StartObject(1)
	compression := b.EndObject()
	b.StartObject(5)
	b.PrependInt64Slot(0, f.rows, 0)
	b.PrependUOffsetTSlot(1, nodes, 0)
	b.PrependUOffsetTSlot(2, buffers, 0)
	if f.compressed {
		b.PrependUOffsetTSlot(3, compression, 0)
	}
	b.PrependUOffsetTSlot(4, variadic, 0)
	header := b.EndObject()
	b.StartObject(5)
	b.PrependInt16Slot(0, f.version, 0)
	b.PrependByteSlot(1, max(f.kind, headerRecordBatch), 0)
	b.PrependUOffsetTSlot(2, header, 0)
	b.PrependInt64Slot(3, max(f.bodyLength, int64(len(f.body))), 0)
	b.Finish(b.EndObject())
	meta := b.FinishedBytes()
	for len(meta)%8 != 0 {
		meta = append(meta, 0)
	}
	prefix := []byte{0xff, 0xff, 0xff, 0xff}
	if f.noMarker {
		prefix = nil
	}
	return append(binary.LittleEndian.AppendUint32(prefix, uint32(len(meta))), meta...)
}

func (f fileSpec) encode() []byte {
	file := []byte(magic + "\x00\x00")
	offset, meta := int64(len(file)), f.encodeMessage()
	metaLength, bodyLength := int32(len(meta)), int64(len(f.body))
	file = append(append(file, meta...), f.body...)
	if f.block != nil {
		offset, metaLength, bodyLength = f.block(offset, metaLength, bodyLength)
	}
	b := flatbuffers.NewBuilder(0)
	var fields []flatbuffers.UOffsetT
	for _, field := range f.fields {
		fields = append(fields, field.build(b))
	}
	all := buildOffsetVector(b, fields)
	b.StartObject(4)
	if f.bigEndian {
		b.PrependInt16Slot(0, 1, 0)
	}
	b.PrependUOffsetTSlot(1, all, 0)
	schema := b.EndObject()
	b.StartVector(24, 1+f.duplicates, 8)
	for range 1 + f.duplicates {
		b.PrependInt64(bodyLength)
		b.Pad(4)
		b.PrependInt32(metaLength)
		b.PrependInt64(offset)
	}
	blocks := b.EndVector(1 + f.duplicates)
	b.StartObject(5)
	b.PrependInt16Slot(0, f.version, 0)
	b.PrependUOffsetTSlot(1, schema, 0)
	b.PrependUOffsetTSlot(3, blocks, 0)
	b.Finish(b.EndObject())
	footer := b.FinishedBytes()
	if f.footer != nil {
		f.footer(footer)
	}
	return appendFooter(file, footer)
}

// appendFooter appends the footer, its length and the magic bytes to file.
func appendFooter(file, footer []byte) []byte {
	file = append(file, footer...)
	file = binary.LittleEndian.AppendUint32(file, uint32(len(footer)))
	return append(file, magic...)
}

func writeTempFile(t testing.TB, content []byte) string {
	t.Helper()
	name := filepath.Join(t.TempDir(), "shard.arrow")
	if err := os.WriteFile(name, content, 0o666); err != nil {
		t.Fatal(err)
	}
	return name
}
