package ipcfile

import (
	"encoding/binary"
	"fmt"
	"slices"

	flatbuffers "github.com/google/flatbuffers/go"

	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// Choice has some fields of a schema or a struct by their index, each with a choice of its own
// fields. Lists pass it on to their items. The nil Choice has all.
type Choice map[int]Choice

// Add adds the field at the end of a path.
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

// Field returns the choice within a field, and whether that is chosen.
func (c Choice) Field(i int) (Choice, bool) {
	below, ok := c[i]
	return below, ok || c == nil
}

// Projection rewrites the messages of a stream so that some fields have the type null, and need no
// buffers. Fields with dictionaries keep their type.
type Projection struct {
	Schema  []byte      // the new message
	dropped [][2]counts // before and after each such field
}

// Project returns the projection of a schema message, which ReadSchema has checked.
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

const nullKind = 1 // see kinds

func hasDictionary(field table) bool {
	n, child := field.tables(children)
	for i := range n {
		if hasDictionary(child(i)) {
			return true
		}
	}
	return field.has(dictionary)
}

// shorten sets the length of a vector.
func (t table) shorten(slot flatbuffers.VOffsetT, n int) {
	if t.has(slot) {
		t.MutateUint32(t.Vector(flatbuffers.UOffsetT(t.Offset(slot)))-4, uint32(n))
	}
}

// Rewrite returns the new metadata of a message after the schema, and the spans of its old body
// that make up the new one.
func (p *Projection) Rewrite(old []byte) (message []byte, body []source.Span, err error) {
	message = slices.Clone(old)
	err = Guard(func() error {
		meta, err := metadata(message)
		if err != nil {
			return err
		}
		m := rootOf(meta)
		oldSize := m.int64(10) // in a malformed message, the lists that are changed below may overlap it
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

// compact gives buffers new offsets, without large gaps between them. It returns their spans in
// the old body, and the size of the new one.
func compact(buffers []byte, old int64) (spans []source.Span, size int64, err error) {
	const maxPadding = 256
	order := binary.LittleEndian
	for b := range slices.Chunk(buffers, 16) {
		begin, n := int64(order.Uint64(b)), int64(order.Uint64(b[8:]))
		if order.PutUint64(b, 0); n == 0 {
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
