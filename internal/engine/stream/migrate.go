package stream

import (
	"context"
	"errors"
	"io"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/engine/bookmark"
)

// This file resumes a stream from a state that was saved by v0.3.0 or earlier, if the stream has changed since then,
// for example by getting a new transform.
//
// Each lane (one of a stream's parallel readers) shuffles one window of input rows at a time. Its saved positions,
// called bookmarks, normally record which rows of the window were delivered to training. Older bookmarks do not. To
// avoid repeating documents, the lane then restarts at the beginning of the next window.
//
// Input rows are the rows of the files. Output rows are what the lane makes of them, by transforming them and
// possibly packing the resulting documents into rows of a fixed length (the packed length).

// windowRestartExplanation tells the user how reading continues after planWindowRestart.
const windowRestartExplanation = "The state was saved by an older version of shardfeed, " +
	"so each affected lane (parallel reader) skips the rest of its current shuffle window (in a mixture, " +
	"also some rows after it). A lane that reaches the end of its files starts its next pass"

// planWindowRestart decides where l resumes if the data has changed since a checkpoint written by v0.3.0 or earlier.
// Such checkpoints do not record which rows of the current shuffle window were delivered, so l skips to the next window
// to avoid duplicates.
func (l *lane) planWindowRestart(ctx context.Context, state bookmark.ResumeState, marks bookmark.List) (restartPlan, error) {
	// Rows may be delivered out of order. The lane has delivered all output rows below contiguousEnd, and none from
	// deliveredEnd on.
	contiguousEnd, deliveredEnd := state.DeliveredBounds(l.number, marks)
	next, err := l.firstUnusedWindow(ctx, marks, deliveredEnd)
	unknownLoss := bookmark.DropCounts{UncountedSkips: 1} // the restart skips an unknown number of documents
	return restartPlan{backlog: bookmark.Backlog{Next: next}, firstRow: contiguousEnd, totalDrops: unknownLoss}, err
}

// firstUnusedWindow returns the start of the first shuffle window that training has not read from. deliveredEnd is the
// index just past the last delivered row. If the bookmarks in marks end before that row, the result is an estimate.
func (l *lane) firstUnusedWindow(ctx context.Context, marks bookmark.List, deliveredEnd int) (bookmark.Position, error) {
	if len(marks) == 0 { // assume that the lane is in its first window
		return l.skipWindow(ctx, bookmark.Position{}, l.stream.packedLength(), skipOneWindow)
	}
	highestDelivered := deliveredEnd - 1
	last, ok := marks.Floor(highestDelivered) // the last bookmark that begins at or before that row
	if !ok {
		// All bookmarks begin after the delivered rows, so start at the first one.
		return marks[0].Position, nil
	}
	if !last.HasRows() { // the bookmark only marks the position of an earlier restart
		return last.Position, nil
	}
	if rowsBeyond := deliveredEnd - last.End(); rowsBeyond > 0 {
		return l.estimatePositionAfter(ctx, last, rowsBeyond)
	}
	return l.endOfBookmarkedWindow(ctx, last)
}

// estimatePositionAfter estimates where to resume when the last saved position is stale, because training has since
// received rowsBeyond more rows. It guesses how many shuffle windows those rows came from and returns the position
// after them.
func (l *lane) estimatePositionAfter(ctx context.Context, last bookmark.Bookmark, rowsBeyond int) (bookmark.Position, error) {
	if isUnpacked := last.PackedLength <= 0; isUnpacked {
		// Assume that the delivered rows came from the first assumedInputRows input rows after the start of the
		// bookmark, which is row Offset of its window. If the window ends sooner, the next one is skipped too.
		const assumedInputRows = 1024
		minRows := last.Offset + assumedInputRows
		return l.skipWindow(ctx, last.Position, last.PackedLength, minRows)
	}
	// Assume that each window yields as many packed rows as the bookmarked one, and add a margin of 25%.
	rowsWithMargin := rowsBeyond * 5 / 4
	extraWindows := 1 + rowsWithMargin/last.Rows
	next, err := l.endOfBookmarkedWindow(ctx, last)
	for ; extraWindows > 0 && err == nil; extraWindows-- {
		next, err = l.skipWindow(ctx, next, last.PackedLength, skipOneWindow)
	}
	return next, err
}

// endOfBookmarkedWindow returns the position just past the shuffle window that mark points into. If mark does not store
// that position, it reads the window to find it.
func (l *lane) endOfBookmarkedWindow(ctx context.Context, mark bookmark.Bookmark) (bookmark.Position, error) {
	if mark.HasWindowEnd() {
		return bookmark.Position{Pass: mark.Pass, File: mark.WindowEnd.File, Row: mark.WindowEnd.Row}, nil
	}
	return l.skipWindow(ctx, mark.Position, mark.PackedLength, skipOneWindow)
}

// skipOneWindow can be passed to skipWindow as minRows to skip exactly one shuffle window, however small.
const skipOneWindow = 0

// skipWindow reads the shuffle window at the given position and returns the position after it. If the window has fewer
// than minRows rows, the next one is skipped too. packedLength is the checkpoint's packed row length, which determines
// the window size.
func (l *lane) skipWindow(ctx context.Context, from bookmark.Position, packedLength, minRows int) (bookmark.Position, error) {
	// The files are divided into one group per lane, and a lane reads another group in each pass. If no rows are
	// left in this pass, try the following ones, until every group has been tried.
	numLanes := l.set.Lanes
	lastPass := from.Pass + numLanes
	for ; from.Pass <= lastPass; from = from.NextPass() {
		files := l.set.filesForPass(numLanes, l.number, from.Pass)
		unread := files[min(from.File, len(files)):]
		scanner := l.stream.files.Scan(ctx, unread, from.Row, l.stream.windowLimit(packedLength))
		loaded, err := scanner.Next()
		scanner.Close()
		switch {
		case err == io.EOF:
			continue
		case errors.Is(err, fault.ErrShortened): // the file now ends before from.Row
			return bookmark.Position{Pass: from.Pass, File: from.File + 1}, nil
		case err != nil:
			return from, err
		}
		shiftFileIndexes(loaded, from.File) // from indexes in unread to indexes in files
		end := bookmark.EndOf(loaded.Spans)
		rows := loaded.Len()
		_ = loaded.Close() // nothing was written, so an error loses no data
		next := bookmark.Position{Pass: from.Pass, File: end.File, Row: end.Row}
		if rows < minRows {
			return l.skipWindow(ctx, next, packedLength, skipOneWindow)
		}
		return next, nil
	}
	return from, nil // no file has any rows to skip
}
