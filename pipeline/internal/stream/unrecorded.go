package stream

import (
	"context"
	"errors"
	"io"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/pipeline/internal/bookmark"
)

// This file resumes a changed stream from a state that was saved by v0.3.0 or earlier.
//
// Each lane (one of a stream's independent sequences of rows) shuffles one window of input rows at a time. Its
// saved positions, called bookmarks, normally include a record of which rows of the window were delivered.
// Older bookmarks have no record. To avoid repeating documents, the lane then jumps to the start of the next
// window.

// jumpWithoutRecords returns the jump of a lane whose bookmarks have no records, or that has no bookmarks.
func (l *lane) jumpWithoutRecords(ctx context.Context, st bookmark.Start, marks bookmark.List) (jump, error) {
	// The lane has delivered all rows below passed, and none from reached on.
	passed, reached := st.Delivered(l.number, marks)
	next, err := l.nextWindowStart(ctx, marks, reached)
	unknownLoss := bookmark.Losses{Uncounted: 1} // the jump skips an unknown number of documents
	return jump{Backlog: bookmark.Backlog{Next: next}, before: passed, losses: unknownLoss}, err
}

// nextWindowStart returns the start of the first window that has no delivered rows, so that a jump to it
// repeats nothing. reached is the number of the row after the lane's highest delivered one.
func (l *lane) nextWindowStart(ctx context.Context, marks bookmark.List, reached int) (bookmark.Position, error) {
	last, ok := marks.At(reached - 1) // the last bookmark at or before the highest delivered row
	if !ok && len(marks) > 0 {        // no row was delivered since a jump
		return marks[0].Position, nil
	}
	if !ok { // there are no bookmarks, so assume that the lane is in its first window
		return l.skipWindow(ctx, bookmark.Position{}, l.stream.packedLength(), 0)
	}
	if last.IsJump() { // the bookmark only marks the target of an earlier jump
		return last.Position, nil
	}
	// The lane may have delivered rows beyond its last bookmark. Their windows must be skipped as well.
	rowsBeyond := reached - last.End()
	isPacked := last.Length > 0
	extraWindows, minRows := 0, 0
	if rowsBeyond > 0 && isPacked {
		// Assume that each window yields as many rows as the bookmarked one, and add a margin of 25%.
		extraWindows = 1 + rowsBeyond*5/4/last.Rows
	} else if rowsBeyond > 0 {
		// Without packing, assume that those rows are within 1024 input rows of the bookmark, which starts at
		// row Offset of its window. If the window ends sooner than that, the next one is skipped too.
		minRows = last.Offset + 1024
	}
	// Until is the end of the bookmarked window.
	next := bookmark.Position{Pass: last.Pass, File: last.Until.File, Row: last.Until.Row}
	var err error
	// Read the bookmarked window again if its end is unknown, or if its size must be checked.
	if !last.HasWindowEnd() || minRows > 0 {
		next, err = l.skipWindow(ctx, last.Position, last.Length, minRows)
	}
	for ; extraWindows > 0 && err == nil; extraWindows-- {
		next, err = l.skipWindow(ctx, next, last.Length, 0)
	}
	return next, err
}

// skipWindow reads the window that begins at a position, and returns the position after it. length
// is the packed length before the change, on which the size of the window depends. If the window
// has fewer than minRows rows, skipWindow skips the next one too.
func (l *lane) skipWindow(ctx context.Context, from bookmark.Position, length, minRows int) (bookmark.Position, error) {
	// If no rows are left in this pass over the lane's files, try the next, until every file has been tried.
	lastPass := from.Pass + l.order.Lanes
	for ; from.Pass <= lastPass; from = from.NextPass() {
		files := l.order.filesOf(l.number, from.Pass)
		unread := files[min(from.File, len(files)):]
		scanner := l.stream.files.Scan(ctx, unread, from.Row, l.stream.windowLimit(length))
		read, err := scanner.Next()
		scanner.Close()
		switch {
		case err == io.EOF:
			continue
		case errors.Is(err, fault.ErrShortened): // the file now ends before from.Row
			return bookmark.Position{Pass: from.Pass, File: from.File + 1}, nil
		case err != nil:
			return from, err
		}
		shiftFileIndexes(read, from.File)
		until := bookmark.EndOf(read.Spans)
		rows := read.Len()
		_ = read.Close() // it was only read
		next := bookmark.Position{Pass: from.Pass, File: until.File, Row: until.Row}
		if rows < minRows {
			return l.skipWindow(ctx, next, length, 0)
		}
		return next, nil
	}
	return from, nil
}
