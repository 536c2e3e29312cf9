package ipcfile

import (
	"encoding/binary"
	"fmt"
	"slices"

	flatbuffers "github.com/google/flatbuffers/go"

	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// FieldMask selects fields of a schema or struct. It maps the index of each selected field to the mask for that
// field's children. The mask of a list applies to its items. A nil FieldMask selects everything.
type FieldMask map[int]FieldMask

// Add selects the field identified by path, which contains one field index per nesting level.
func (c FieldMask) Add(path []int) {
	childMask, ok := c[path[0]]
	if len(path) == 1 || ok && childMask == nil {
		c[path[0]] = nil
		return
	} else if !ok {
		c[path[0]] = FieldMask{}
	}
	c[path[0]].Add(path[1:])
}

// Field returns the mask for the children of field i, and reports whether field i is selected.
func (c FieldMask) Field(i int) (FieldMask, bool) {
	childMask, ok := c[i]
	return childMask, ok || c == nil
}

// Projection rewrites the messages of an Arrow stream so that unselected fields have the null type and need no
// buffers. Fields that contain dictionaries keep their type.
type Projection struct {
	Schema  []byte            // the rewritten schema message
	dropped [][2]layoutCounts // node and buffer counts before and after each dropped field
}

// Project returns a Projection that keeps only the chosen fields. message is a schema message that ReadSchema has
// validated.
func Project(message []byte, chosen FieldMask) (*Projection, error) {
	p := &Projection{Schema: slices.Clone(message)}
	return p, Guard(func() error {
		meta, err := messageMetadata(p.Schema)
		if err != nil {
			return err
		}
		s := schemaParser{File: new(File), fieldsLeft: len(meta)}
		var nulls []table
		var visit func(field table, c FieldMask, keep bool) error
		visit = func(field table, c FieldMask, keep bool) error {
			if !keep || c == nil || field.has(slotDictionary) {
				before := s.layoutCounts
				err := s.skipField(field, 0)
				if !keep && err == nil && !hasDictionary(field) {
					nulls, p.dropped = append(nulls, field), append(p.dropped, [2]layoutCounts{before, s.layoutCounts})
				}
				return err
			}
			err := s.countField(field)
			n, child := field.tables(slotChildren)
			for i := 0; i < n && err == nil; i++ {
				if childMask, keep := c.Field(i); field.byte(slotTypeID) == typeStruct {
					err = visit(child(i), childMask, keep)
				} else {
					err = visit(child(i), c, true)
				}
			}
			return err
		}
		n, field := rootTable(meta).table(8).tables(6)
		for i := range n {
			childMask, keep := chosen.Field(i)
			if err := visit(field(i), childMask, keep); err != nil {
				return err
			}
		}
		for _, field := range nulls {
			field.MutateByteSlot(slotTypeID, typeNull)
			field.truncateVector(slotChildren, 0)
		}
		if s.unknownTypeErr != nil {
			return s.unknownTypeErr
		}
		budget := 4 * len(meta) // in a malformed message, tables may overlap
		return checkFields(rootTable(meta).table(8), 6, slotSchemaMetadata, maxDepth, &budget)
	})
}

const typeNull = 1 // the ID of Arrow's null type; see arrowTypes

func hasDictionary(field table) bool {
	n, child := field.tables(slotChildren)
	for i := range n {
		if hasDictionary(child(i)) {
			return true
		}
	}
	return field.has(slotDictionary)
}

// truncateVector sets the length of the vector in slot to n, modifying the buffer in place.
func (t table) truncateVector(slot flatbuffers.VOffsetT, n int) {
	if t.has(slot) {
		t.MutateUint32(t.Vector(flatbuffers.UOffsetT(t.Offset(slot)))-4, uint32(n))
	}
}

// Rewrite applies the projection to old, the metadata of a message that follows the schema. It returns the new
// metadata, and the byte ranges of the old body that make up the new body.
func (p *Projection) Rewrite(old []byte) (message []byte, body []source.Span, err error) {
	message = slices.Clone(old)
	err = Guard(func() error {
		meta, err := messageMetadata(message)
		if err != nil {
			return err
		}
		m := rootTable(meta)
		oldSize := m.int64(10) // read first: in a malformed message, the vectors modified below may overlap it
		if m.byte(6) != headerRecordBatch {
			body = []source.Span{{End: oldSize}}
			return nil
		}
		batch := m.table(8)
		nodes := batch.vector(6, 16)
		r := recordBatch{version: m.int16(4), buffers: batch.vector(8, 16), variadic: batch.vector(12, 8)}
		for _, d := range slices.Backward(p.dropped) {
			last, err := r.countBuffers(d[1])
			if err != nil {
				return err
			}
			first, _ := r.countBuffers(d[0])
			nodes = slices.Delete(nodes, 16*(d[0].nodes+1), 16*d[1].nodes)
			r.buffers = slices.Delete(r.buffers, 16*first, 16*last)
			r.variadic = slices.Delete(r.variadic, 8*d[0].views, 8*d[1].views)
		}
		batch.truncateVector(6, len(nodes)/16)
		batch.truncateVector(8, len(r.buffers)/16)
		batch.truncateVector(12, len(r.variadic)/8)
		var size int64
		body, size, err = compactBuffers(r.buffers, oldSize)
		m.MutateInt64Slot(10, size)
		return err
	})
	return message, body, err
}

// compactBuffers rewrites the offsets in buffers, a record batch's buffer descriptors, to remove large gaps. It
// returns the byte ranges to copy from the old body, which is oldSize bytes long, and the size of the new body.
func compactBuffers(buffers []byte, oldSize int64) (spans []source.Span, size int64, err error) {
	const maxPadding = 256
	order := binary.LittleEndian
	for b := range slices.Chunk(buffers, 16) {
		begin, n := int64(order.Uint64(b)), int64(order.Uint64(b[8:]))
		order.PutUint64(b, 0)
		if n == 0 {
			continue
		} else if begin < 0 || n < 0 || n > oldSize-begin {
			return nil, 0, fmt.Errorf("malformed record batch: a buffer of %d bytes at offset %d is out of range for a "+
				"body of %d bytes", n, begin, oldSize)
		}
		if len(spans) == 0 || uint64(begin-spans[len(spans)-1].End) > maxPadding {
			spans = append(spans, source.Span{Begin: begin, End: begin})
		}
		last := &spans[len(spans)-1]
		size, last.End = size+begin+n-last.End, begin+n
		order.PutUint64(b, uint64(size-n))
	}
	return spans, size, nil
}
