package ipcfile

import (
	"encoding/binary"
	"fmt"
	"slices"

	flatbuffers "github.com/google/flatbuffers/go"

	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// FieldMask selects fields of a schema or struct. It maps the index of each selected field to the mask for that
// field's children. The mask of a list applies to its items. A nil FieldMask selects everything.
type Choice map[int]Choice

// Add selects the field identified by path, which contains one field index per nesting level.
func (c Choice) Add(path []int) {
	below, ok := c[path[0]]
	if len(path) == 1 || ok && below == nil {
		c[path[0]] = nil
		return
	} else if !ok {
		c[path[0]] = Choice{}
	}
	c[path[0]].Add(path[1:])
}

// Field returns the mask for the children of field i, and reports whether field i is selected.
func (c Choice) Field(i int) (Choice, bool) {
	below, ok := c[i]
	return below, ok || c == nil
}

// Projection rewrites the messages of an Arrow stream so that unselected fields have the null type and need no
// buffers. Fields that contain dictionaries keep their type.
type Projection struct {
	Schema  []byte      // the rewritten schema message
	dropped [][2]counts // node and buffer counts before and after each dropped field
}

// Project returns a Projection that keeps only the chosen fields. message is a schema message that ReadSchema has
// validated.
func Project(message []byte, chosen Choice) (*Projection, error) {
	p := &Projection{Schema: slices.Clone(message)}
	return p, Guard(func() error {
		meta, err := metadata(p.Schema)
		if err != nil {
			return err
		}
		s := schema{File: new(File), fieldsLeft: len(meta)}
		var nulls []table
		var visit func(field table, c Choice, keep bool) error
		visit = func(field table, c Choice, keep bool) error {
			if !keep || c == nil || field.has(dictionary) {
				before := s.counts
				err := s.skip(field, 0)
				if !keep && err == nil && !hasDictionary(field) {
					nulls, p.dropped = append(nulls, field), append(p.dropped, [2]counts{before, s.counts})
				}
				return err
			}
			err := s.count(field)
			n, child := field.tables(children)
			for i := 0; i < n && err == nil; i++ {
				if below, keep := c.Field(i); field.byte(kindOf) == structOf {
					err = visit(child(i), below, keep)
				} else {
					err = visit(child(i), c, true)
				}
			}
			return err
		}
		n, field := rootOf(meta).table(8).tables(6)
		for i := range n {
			below, keep := chosen.Field(i)
			if err := visit(field(i), below, keep); err != nil {
				return err
			}
		}
		for _, field := range nulls {
			field.MutateByteSlot(kindOf, nullKind)
			field.shorten(children, 0)
		}
		if s.unknown != nil {
			return s.unknown
		}
		left := 4 * len(meta) // in a malformed message, tables may overlap
		return checkFields(rootOf(meta).table(8), 6, schemaMeta, maxDepth, &left)
	})
}

const nullKind = 1 // the ID of Arrow's null type; see arrowTypes

func hasDictionary(field table) bool {
	n, child := field.tables(children)
	for i := range n {
		if hasDictionary(child(i)) {
			return true
		}
	}
	return field.has(dictionary)
}

// truncateVector sets the length of the vector in slot to n, modifying the buffer in place.
func (t table) shorten(slot flatbuffers.VOffsetT, n int) {
	if t.has(slot) {
		t.MutateUint32(t.Vector(flatbuffers.UOffsetT(t.Offset(slot)))-4, uint32(n))
	}
}

// Rewrite applies the projection to old, the metadata of a message that follows the schema. It returns the new
// metadata, and the byte ranges of the old body that make up the new body.
func (p *Projection) Rewrite(old []byte) (message []byte, body []source.Span, err error) {
	message = slices.Clone(old)
	err = Guard(func() error {
		meta, err := metadata(message)
		if err != nil {
			return err
		}
		m := rootOf(meta)
		oldSize := m.int64(10) // read first: in a malformed message, the vectors modified below may overlap it
		if m.byte(6) != headerRecordBatch {
			body = []source.Span{{End: oldSize}}
			return nil
		}
		batch := m.table(8)
		nodes := batch.vector(6, 16)
		r := record{version: m.int16(4), buffers: batch.vector(8, 16), variadic: batch.vector(12, 8)}
		for _, d := range slices.Backward(p.dropped) {
			last, err := r.buffersOf(d[1])
			if err != nil {
				return err
			}
			first, _ := r.buffersOf(d[0])
			nodes = slices.Delete(nodes, 16*(d[0].nodes+1), 16*d[1].nodes)
			r.buffers = slices.Delete(r.buffers, 16*first, 16*last)
			r.variadic = slices.Delete(r.variadic, 8*d[0].views, 8*d[1].views)
		}
		batch.shorten(6, len(nodes)/16)
		batch.shorten(8, len(r.buffers)/16)
		batch.shorten(12, len(r.variadic)/8)
		var size int64
		body, size, err = compact(r.buffers, oldSize)
		m.MutateInt64Slot(10, size)
		return err
	})
	return message, body, err
}

// compactBuffers rewrites the offsets in buffers, a record batch's buffer descriptors, to remove large gaps. It
// returns the byte ranges to copy from the old body, which is oldSize bytes long, and the size of the new body.
func compact(buffers []byte, old int64) (spans []source.Span, size int64, err error) {
	const maxPadding = 256
	order := binary.LittleEndian
	for b := range slices.Chunk(buffers, 16) {
		begin, n := int64(order.Uint64(b)), int64(order.Uint64(b[8:]))
		order.PutUint64(b, 0)
		if n == 0 {
			continue
		} else if begin < 0 || n < 0 || n > old-begin {
			return nil, 0, fmt.Errorf("malformed record batch: a buffer of %d bytes at offset %d is out of range for a "+
				"body of %d bytes", n, begin, old)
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
