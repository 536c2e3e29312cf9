package stream

import (
	"context"
	"errors"
	"slices"

	"golang.org/x/sync/errgroup"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/engine/bookmark"
)

// This file detects whether a stream still produces the rows that it produced when its state was saved.
//
// A stream is read by parallel readers, called lanes, which produce their rows in chunks. For each current chunk, the
// state contains a bookmark with its position and hash. Whenever a lane produces a chunk for which it has a bookmark,
// it compares the two, and fails with a mismatchError if they differ. So to detect a change, it is enough to request
// the bookmarked rows again.
//
// Each rank compares the lanes that it reads. All ranks also compare a few canary lanes, so that a rank learns of a
// change that its own lanes do not show.

// mismatchError reports that a chunk of output rows no longer matches the position, size or hash recorded for it
// earlier.
type mismatchError struct {
	produced bookmark.Bookmark // describes the new chunk; zero if there are no details
	err      error
}

func (e *mismatchError) Error() string { return e.err.Error() }
func (e *mismatchError) Unwrap() error { return e.err }

// placeholderMismatch returns a mismatchError that only signals that the stream differs from its checkpoint, without
// saying where. It has no message, so its Error method must not be called.
func placeholderMismatch() *mismatchError { return &mismatchError{} }

// newMismatchError returns an error explaining that chunk has changed since it was last read. produced holds the
// chunk's new position and hash.
func (s *Stream) newMismatchError(chunk *outputChunk, produced bookmark.Bookmark) error {
	const advice = "if the change is intended, set Config.AllowChanges and resume from the states that all ranks saved " +
		"at the end of an optimizer step"
	if s.Transform == nil {
		return &mismatchError{produced, fault.Optionf("pipeline: the rows of a shuffle window (starting at row %d of "+
			"file %s) have changed since they were last read; undo any change to the stream's files or settings; %s",
			chunk.Row, chunk.file, advice)}
	}
	return &mismatchError{produced, fault.Optionf("pipeline: cannot resume exactly because the output of transform %s has "+
		"changed for the shuffle window starting at row %d of file %s; "+
		"use the original file and a transform that is unchanged and deterministic; %s", s.Name, chunk.Row, chunk.file, advice)}
}

// laneComparison holds the result of checking a stream's lanes (parallel readers) against a checkpoint.
type laneComparison struct {
	marks       []bookmark.List  // the saved bookmarks of each lane
	mismatches  []*mismatchError // each lane's first mismatch; nil if it matched or was not checked
	canaryLanes []int            // the lanes that every rank compares
}

func (c laneComparison) differs(lane int) bool { return c.mismatches[lane] != nil }

func (c laneComparison) firstDifferingLane() (lane int, ok bool) {
	lane = slices.IndexFunc(c.mismatches, func(m *mismatchError) bool { return m != nil })
	return lane, lane >= 0
}

// maxCanaryLanes limits the number of canaries: stream readers that every rank verifies against the checkpoint, so that
// all ranks agree on whether the data has changed.
const maxCanaryLanes = 8

// compareLanes checks concurrently whether this rank's lanes (parallel readers) still produce the rows recorded in the
// checkpoint. Every rank also checks the same few canary lanes, to detect changes that affect only other ranks.
func compareLanes(ctx context.Context, set *laneSet, state bookmark.ResumeState) (laneComparison, error) {
	c := laneComparison{marks: state.ByLane(set.Lanes), mismatches: make([]*mismatchError, set.Lanes)}
	group, groupCtx := errgroup.WithContext(ctx)
	for number, l := range set.lanes {
		marks := c.marks[number]
		isCanary := len(c.canaryLanes) < maxCanaryLanes && canBeCanary(state, number, marks)
		if isCanary {
			c.canaryLanes = append(c.canaryLanes, number)
		}
		if !isCanary && !state.ReadsLane(number) {
			continue
		}
		group.Go(func() (err error) {
			// Find the chunks that training was reading when the state was saved.
			firstUnusedRow, endOfUsedRows := state.Passed[number], state.Reached[number]
			current := marks.Current(firstUnusedRow, endOfUsedRows, state.Changed)
			// A state may omit bookmarks to save space, so compare only the essential ones, which it always keeps.
			c.mismatches[number], err = l.findMismatch(groupCtx, current.Essential())
			if !state.ReadsLane(number) {
				l.pause() // this rank needs no more rows from the lane
			}
			return err
		})
	}
	err := group.Wait()
	return c, err
}

// canBeCanary reports whether all ranks can reread the given lane (parallel reader) to test whether the data has
// changed since the checkpoint. marks holds the lane's saved read positions. They must be up to date and, if they track
// their inputs, describe some rows to compare.
func canBeCanary(state bookmark.ResumeState, lane int, marks bookmark.List) bool {
	// A bookmark qualifies if it describes a chunk to compare, rather than only a position. One that does not track its
	// inputs always qualifies.
	qualifies := func(b bookmark.Bookmark) bool { return b.HasRows() || !b.TracksInputs }
	return slices.ContainsFunc(marks, qualifies) && state.IsUpToDate(lane, marks)
}

// findMismatch regenerates the rows at the saved read positions in marks and compares them with the saved sizes and
// hashes. It returns the first mismatch, or nil if there is none.
func (l *lane) findMismatch(ctx context.Context, marks bookmark.List) (*mismatchError, error) {
	if !slices.ContainsFunc(marks, bookmark.Bookmark.HasRows) {
		return nil, nil // there is no chunk to compare
	}
	if slices.ContainsFunc(marks, l.stream.packedLengthDiffers) {
		return placeholderMismatch(), nil
	}
	for row := marks[0].FirstRow; row <= marks[len(marks)-1].FirstRow; {
		chunk, err := l.awaitChunk(ctx, row)
		if mismatch, ok := errors.AsType[*mismatchError](err); ok {
			return mismatch, nil
		}
		if errors.Is(err, fault.ErrShortened) { // the file now ends before the bookmark
			return placeholderMismatch(), nil
		}
		if err != nil {
			return nil, err
		}
		// If a bookmark begins in the middle of the new chunk, the boundaries of the chunks have moved.
		markOfLastRow, _ := marks.Floor(chunk.end() - 1) // always found, since the loop starts at the first bookmark
		if markOfLastRow.FirstRow > chunk.firstRow {
			return placeholderMismatch(), nil
		}
		row = chunk.end()
	}
	return nil, nil // all chunks match
}

// packedLengthDiffers reports whether b describes rows that were packed to a different length than s now uses.
func (s *Stream) packedLengthDiffers(b bookmark.Bookmark) bool {
	return b.HasRows() && b.PackedLength != s.packedLength()
}

// checkDeterministic distinguishes a nondeterministic transform from one that was edited after the checkpoint. It
// regenerates the mismatched rows and returns an error if they differ from the previous attempt.
func (l *lane) checkDeterministic(ctx context.Context, mismatch *mismatchError) error {
	if mismatch.produced == (bookmark.Bookmark{}) { // a placeholderMismatch names no chunk to repeat
		return nil
	}
	l.clearError()
	_, err := l.awaitChunk(ctx, mismatch.produced.FirstRow)
	second, isMismatch := errors.AsType[*mismatchError](err)
	if err != nil && !isMismatch {
		return err
	}
	if isMismatch && second.produced.Matches(mismatch.produced) {
		return nil
	}
	// The second result differs from the first: it either matches the bookmark, or is a third version.
	return fault.Optionf("pipeline: cannot resume exactly because transform %s is not deterministic: "+
		"it returned different results for the same rows of %s; make the transform stateless, "+
		"and seed any random number generator with the row's seed", l.stream.Name, l.stream.name)
}
