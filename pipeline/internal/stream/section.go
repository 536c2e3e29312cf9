package stream

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"golang.org/x/sync/errgroup"

	"github.com/shardfeed/shardfeed/pipeline/internal/bookmark"
)

// This file builds sections. A stream is divided into independent sequences of rows, called lanes. A lane
// loads and shuffles the rows of its files (stored rows) one window at a time. It passes them to the user's
// transform in batches. The output of one call is a result, and a section consists of one or more results.
//
// Two more terms matter only after a resume with a change, such as a new transform. A hole is a row number
// that was used before the change, and must be skipped. A unit is a set of stored rows whose output was only
// partially delivered; the rest of that output is pending.

// laneSection is a section: consecutive rows of a lane that are produced, buffered and evicted together. It is
// immutable once it is added to the lane.
type laneSection struct {
	bookmark.Position
	before       int              // the number of its first row in the lane
	hash         int              // see Stream.hash
	inputs       int              // the number of stored rows that were read for it
	size         int64            // the decoded size of those input rows, in bytes
	file         string           // the file in which its window begins, for messages
	until        bookmark.FileRow // the row after its last window
	reservations int              // 1 if the lane counts it as being produced (readSession.inFlight), otherwise 0

	windows []sectionWindow // the windows that its stored rows come from
	holes   bookmark.Runs   // the row numbers that it skips: see bookmark.Backlog.Holes
	losses  bookmark.Losses // the documents that the lane has dropped before this section
	leftOut int             // the pending documents that this section drops, since the new transform omits them

	// The following fields are set only if the stream is packed.
	tokens        int
	tooLong       int                               // the documents that were left out for their length
	bytes         int                               // the size of the transform's output, in bytes
	missingInputs int                               // how many more stored rows it needs to match the size of its first window
	shuffle       func(n int, purpose string) []int // window.shuffle of its first window

	pieces []piece // the pieces of all rows, in order
	ends   []int   // the index in pieces at which each packed row ends; nil if each piece is a row
}

// piece is one row of a result. With packing that row is a document, and the piece is the range of
// its tokens that lies in one packed row.
type piece struct {
	*result
	row, offset, length int
}

// tokens returns the length of the piece's whole document.
func (p piece) tokens() int {
	_, n := itemsOf(&p.columns[0], p.row)
	return n
}

// rows returns the number of the section's rows, without holes.
func (sec *laneSection) rows() int {
	if sec.ends != nil {
		return len(sec.ends)
	}
	return len(sec.pieces)
}

// end returns the row number that follows the section.
func (sec *laneSection) end() int { return sec.before + sec.rows() + sec.holes.Size() }

// ownLosses returns the counts of the documents that this section has dropped.
func (sec *laneSection) ownLosses() bookmark.Losses {
	return bookmark.Losses{LeftOut: sec.leftOut, TooLong: sec.tooLong}
}

// numberRows numbers the section's rows from before on, and skips the holes. For example, 3 rows from 6 on,
// with the holes 7 and 10, get the numbers 6, 8 and 9. The hole 10 is left to the next section.
func (sec *laneSection) numberRows(before int, holes bookmark.Runs) {
	sec.before = before
	if len(holes) == 0 || sec.rows() == 0 {
		return
	}
	freeNumbers := holes.Gaps(before, bookmark.Samples) // Samples exceeds every row number
	numbers := freeNumbers.Slice(0, sec.rows())
	sec.holes = holes.Within(before, numbers[len(numbers)-1].End)
}

// rangeOf returns the range of sec.pieces that makes up a row of the lane. For a hole, it returns the next
// row's range.
func (sec *laneSection) rangeOf(row int) (first, end int) {
	holesBefore := sec.holes.Within(0, row).Size()
	i := row - sec.before - holesBefore // the index of the row within the section
	switch {
	case sec.ends == nil:
		return i, i + 1
	case i == 0:
		return 0, sec.ends[0]
	}
	return sec.ends[i-1], sec.ends[i]
}

// piecesOf returns the pieces of a row of the lane. Without packing, there is one.
func (sec *laneSection) piecesOf(row int) []piece {
	first, end := sec.rangeOf(row)
	return sec.pieces[first:end]
}

// makeSection transforms some rows of a window, and returns them as a section that is not packed yet. w.picked
// is the set of rows that the lane uses, in shuffled order, and the section takes its elements first to end-1.
func (s *Stream) makeSection(ctx context.Context, w *window, first, end int) (*laneSection, error) {
	taken := w.picked.Slice(first, end)
	batches := slices.Collect(slices.Chunk(w.rowsAt(taken), s.transformBatchRows(w)))
	wholeBatches := len(batches)
	// The window's first section also finishes the partially delivered units. Each gets an extra batch, so that
	// its documents can be identified.
	if first == 0 {
		for _, u := range w.partial {
			batches = append(batches, w.rowsAt(u.Positions.Within(0, len(w.rows))))
		}
	}
	results, err := s.transformAll(ctx, w, batches)
	if err != nil {
		return nil, err
	}
	sec := &laneSection{
		Position:     w.start,
		inputs:       end - first,
		file:         s.files.Path(w.names[0]),
		hash:         s.hash(results),
		until:        bookmark.EndOf(w.Spans),
		reservations: 1,
	}
	sec.Offset = first
	sec.size = w.Size * int64(end-first) / int64(w.Len())
	// Record which rows of the window this section has taken, and which remain for later sections.
	sec.windows = []sectionWindow{{spans: w.Spans, taken: taken, later: w.picked.Slice(end, bookmark.Samples)}}
	for i, r := range results {
		sec.bytes += r.bytes() - r.addedBytes    // see result.addedBytes for why these do not count
		if unit := i - wholeBatches; unit >= 0 { // one of the extra batches
			s.addRest(sec, w.partial[unit], r) // appends to sec.pieces
			continue
		}
		s.trace(r) // record which input produced each document
		for row := range r.rows() {
			sec.pieces = append(sec.pieces, piece{result: r, row: row})
		}
	}
	if s.packing == nil {
		return sec, nil
	}
	sec.shuffle = w.shuffle
	sec.missingInputs = w.Len() - sec.inputs
	err = s.measure(sec) // sets the lengths of the documents, and sec.tokens and sec.tooLong
	// Include the number of dropped documents in the hash, so that a change of Packing.Drop is detected.
	// Adding a multiple of RowKinds preserves the lowest two bits, which hold the kind of rows.
	sec.hash = (sec.hash + bookmark.RowKinds*sec.tooLong) % (1 << 32)
	return sec, err
}

// addRest adds the pending pieces of a partly delivered unit to a section. r is the result of transforming
// the unit's rows again.
func (s *Stream) addRest(sec *laneSection, u bookmark.Unit, r *result) {
	r.isPartial = true
	r.isUntraced = true // a later saved state tracks these rows as one unit again
	pieces, missing := s.pendingOf(u, r)
	sec.pieces = append(sec.pieces, pieces...)
	sec.leftOut += missing
	hasSeveralInputs := u.Positions.Size() > 1
	lostAllDocuments := missing > 1 && len(pieces) == 0
	if hasSeveralInputs && lostAllDocuments {
		s.inputsWarning.Do(func() {
			s.Options.Warn(fmt.Sprintf("%s: the output of batched transform %s has changed since the state was saved, "+
				"so the rest of a partly read batch of documents is skipped to avoid duplicates; to prevent this in the future, %s",
				s.name, s.Name, reportInputsAdvice))
		})
	}
}

// transformAll calls the transform for each batch of rows, in parallel. Of several errors, it returns the earliest.
func (s *Stream) transformAll(ctx context.Context, w *window, batches [][]int) ([]*result, error) {
	results := make([]*result, len(batches))
	errs := make([]error, len(batches))
	workers := w.order.pace.Load().Workers
	group, untilFirstError := errgroup.WithContext(ctx)
	for i, rows := range batches {
		if errs[i] = workers.Acquire(untilFirstError, 1); errs[i] != nil {
			break
		}
		group.Go(func() error {
			defer workers.Release(1)
			results[i], errs[i] = s.transform(ctx, w, rows)
			s.stall.rows.Add(int64(len(rows))) // for progress reports
			if errs[i] == nil {
				errs[i] = s.conformColumns(results[i])
			}
			return errs[i]
		})
	}
	_ = group.Wait() // errs has the errors
	if err := cmp.Or(errs...); err != nil {
		return nil, s.explainOmittedColumn(w, err)
	}
	return results, nil
}

// pendingOf finds the pending pieces of a unit in r, the result of transforming the unit's rows again.
// missing is the number of pending documents that it can't find there.
func (s *Stream) pendingOf(u bookmark.Unit, r *result) (pieces []piece, missing int) {
	fingerprints := make([]uint32, r.rows())
	for row := range fingerprints {
		fingerprints[row] = s.fingerprintOf(r, row)
	}
	newIndex := u.Identify(fingerprints) // the row in r of each old document, or -1
	var lost bookmark.Unit
	// u.Whole lists the documents that are entirely pending, and u.Pieces the pending parts of the others.
	for document := range u.Whole.All() {
		if newIndex[document] < 0 {
			lost.Whole = bookmark.AppendRun(lost.Whole, document, document+1)
			continue
		}
		pieces = append(pieces, piece{result: r, row: newIndex[document]})
	}
	for _, c := range u.Pieces {
		p := piece{result: r, row: newIndex[c.Document], offset: c.Offset, length: c.Length}
		if p.row < 0 || c.Offset+c.Length > p.tokens() {
			lost.Pieces = append(lost.Pieces, c)
			continue
		}
		pieces = append(pieces, p)
	}
	return pieces, lost.Documents()
}
