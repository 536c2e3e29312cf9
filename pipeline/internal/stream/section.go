package stream

import (
	"cmp"
	"context"
	"slices"

	"golang.org/x/sync/errgroup"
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
	tooLong int                               // the documents that were left out for their length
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
