package stream

import (
	"cmp"
	"context"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"slices"

	"golang.org/x/sync/errgroup"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/fault"
	"github.com/shardfeed/shardfeed/pipeline/internal/groups"
)

// laneSection is the consecutive rows of a lane that are made and bookmarked as one. It doesn't
// change once the lane has it.
type laneSection struct {
	readPosition
	before int     // the rows of the lane before it
	hash   int     // see Stream.hash
	inputs int     // the number of stored rows that were read for it
	size   int64   // their decoded bytes
	file   string  // in which its window begins, for messages
	until  fileRow // the row after its last window
	claims int     // what it adds to production.pending: 1, or 0 if lane.release has taken that back

	// These are set if it is packed.
	tokens  int
	shuffle func(n int, purpose string) []int // of its first window

	pieces []piece // of all rows, in order
	ends   []int   // of each packed row in pieces; nil if each piece is a row
}

// piece is one row of a result. With packing that row is a document, and the piece is the range of
// its tokens that lies in one packed row.
type piece struct {
	*result
	row, offset, length int
}

func (sec *laneSection) rows() int {
	if sec.ends != nil {
		return len(sec.ends)
	}
	return len(sec.pieces)
}

func (sec *laneSection) end() int { return sec.before + sec.rows() }

// piecesOf returns the pieces of a row of the lane. Without packing, there is one.
func (sec *laneSection) piecesOf(row int) []piece {
	i := row - sec.before
	switch {
	case sec.ends == nil:
		return sec.pieces[i : i+1]
	case i == 0:
		return sec.pieces[:sec.ends[0]]
	}
	return sec.pieces[sec.ends[i-1]:sec.ends[i]]
}

// makeSection transforms the shuffled rows of a window from first to end-1, and returns them as a
// section that isn't packed yet. until is the stored row after the window.
func (s *Stream) makeSection(ctx context.Context, w *window, first, end int, until fileRow) (*laneSection, error) {
	results, err := s.transformAll(ctx, w, slices.Collect(slices.Chunk(w.rows[first:end], s.transformBatchRows(w))))
	if err != nil {
		return nil, err
	}
	sec := &laneSection{readPosition: w.start, inputs: end - first, file: s.files.Path(w.names[0]), hash: s.hash(results), until: until, claims: 1}
	sec.offset = first
	sec.size = w.Size * int64(end-first) / int64(len(w.rows))
	for _, r := range results {
		for row := range r.rows() {
			sec.pieces = append(sec.pieces, piece{result: r, row: row})
		}
	}
	if s.packing == nil {
		return sec, nil
	}
	sec.shuffle = w.shuffle
	return sec, s.measure(sec)
}

// transformAll calls the transform for each batch of rows, in parallel. Of several errors, it returns the earliest.
func (s *Stream) transformAll(ctx context.Context, w *window, batches [][]int) ([]*result, error) {
	results, errs := make([]*result, len(batches)), make([]error, len(batches))
	workers := w.order.pace.Load().Workers
	group, starting := errgroup.WithContext(ctx)
	for i, rows := range batches {
		if errs[i] = workers.Acquire(starting, 1); errs[i] != nil {
			break
		}
		group.Go(func() error {
			defer workers.Release(1)
			results[i], errs[i] = s.transform(ctx, w, rows)
			s.stall.rows.Add(int64(len(rows)))
			if errs[i] == nil {
				errs[i] = s.conform(results[i])
			}
			return errs[i]
		})
	}
	_ = group.Wait() // errs has it
	if err := cmp.Or(errs...); err != nil {
		return nil, s.blameOmitted(w, err)
	}
	return results, nil
}

// measure sets the length of each document of a section. It fails if the columns of a document
// differ in length.
func (s *Stream) measure(sec *laneSection) error {
	for i, d := range sec.pieces {
		_, length := itemsOf(&d.columns[0], d.row)
		for _, c := range d.columns[1:] {
			if _, n := itemsOf(&c, d.row); n != length {
				return fault.Optionf("pipeline: %s: column %q has %d values for %d tokens: give it one for each, or leave it out", s.documentName(d), c.Name, n, length)
			}
		}
		sec.pieces[i].length = length
		sec.tokens += length
	}
	return nil
}

// group plans the packed rows for the documents of a section.
func (s *Stream) group(sec *laneSection) [][]groups.Segment {
	lengths := make([]int, len(sec.pieces))
	for i, d := range sec.pieces {
		lengths[i] = d.length
	}
	return s.packing.Strategy.Rows(lengths, s.packing.Length)
}

// pack replaces the documents of a section by packed rows, in a random order.
func (sec *laneSection) pack(rows [][]groups.Segment) {
	documents := sec.pieces
	sec.pieces = make([]piece, 0, len(documents)+len(rows))
	for _, i := range sec.shuffle(len(rows), "packed") {
		for _, p := range rows[i] {
			d := documents[p.Document]
			sec.pieces = append(sec.pieces, piece{result: d.result, row: d.row, offset: p.Offset, length: p.Length})
		}
		sec.ends = append(sec.ends, len(sec.pieces))
	}
	sec.shuffle = nil // which frees the window
}

// documentName names a row of a result in a message.
func (s *Stream) documentName(d piece) string {
	if s.Transform == nil {
		return s.where(d.origins[d.row])
	}
	return fmt.Sprintf("a row that the transform %s has made from %s", s.Name, s.files.Path(d.origins[0].file))
}

// itemsOf returns the first item of a row, and the number of its items. A single value is one item.
func itemsOf(c *batch.Column, row int) (first, n int) {
	switch {
	case len(c.Shape) == 0:
		return row, 1
	case c.Shape[0] < 0:
		return int(c.Offsets[row]), int(c.Offsets[row+1] - c.Offsets[row])
	}
	return row * c.Shape[0], c.Shape[0]
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// hash returns a checksum of the seeds of the stored rows and of the results. It leaves out floats,
// which other processors may round differently. Its lowest two bits are the result of form.
func (s *Stream) hash(results []*result) int {
	h := crc32.New(castagnoli)
	var numbers []byte
	for _, r := range results {
		numbers = binary.LittleEndian.AppendUint64(numbers[:0], uint64(r.rows()))
		for _, o := range r.origins {
			numbers = binary.LittleEndian.AppendUint64(numbers, o.seed)
		}
		h.Write(numbers)
		columns := r.columns
		if r.rows() == 0 {
			continue
		}
		if s.Opaque() {
			columns = columns[1:]
		}
		for _, c := range columns {
			h.Write(batch.Values("", c.Offsets).Data)
			if c.Type < batch.Float16 {
				h.Write(c.Data)
			}
		}
	}
	return int(h.Sum32())/forms*forms + s.form()
}

// The forms that the rows of a section can have. They are stored in the hash of a bookmark.
const (
	transformedRows = iota
	packedRows
	storedRows
	storedWholeRows // see shards.Options.Whole
	forms
)

func (s *Stream) form() int {
	switch {
	case s.Transform != nil:
		return transformedRows
	case s.packing != nil:
		return packedRows
	case s.Options.Whole:
		return storedWholeRows
	}
	return storedRows
}
