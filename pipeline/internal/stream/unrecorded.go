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
	// Rows may be delivered out of order. The lane has delivered all rows below contiguousEnd, and none from
	// deliveredEnd on.
	contiguousEnd, deliveredEnd := st.Delivered(l.number, marks)
	next, err := l.nextWindowStart(ctx, marks, deliveredEnd)
	unknownLoss := bookmark.Losses{Uncounted: 1} // the jump skips an unknown number of documents
	return jump{Backlog: bookmark.Backlog{Next: next}, before: contiguousEnd, losses: unknownLoss}, err
}

// nextWindowStart returns the start of the first window that has no delivered rows, so that a jump to it
// repeats nothing. deliveredEnd is the number of the row after the lane's highest delivered one.
func (l *lane) nextWindowStart(ctx context.Context, marks bookmark.List, deliveredEnd int) (bookmark.Position, error) {
	if len(marks) == 0 { // assume that the lane is in its first window
		return l.skipWindow(ctx, bookmark.Position{}, l.stream.packedLength(), noMinRows)
	}
	last, ok := marks.At(deliveredEnd - 1) // the last bookmark at or before the highest delivered row
	if !ok {
		return marks[0].Position, nil // no row was delivered since a jump
	}
	if last.IsJump() { // the bookmark only marks the target of an earlier jump
		return last.Position, nil
	}
	rowsBeyond := deliveredEnd - last.End()
	if rowsBeyond <= 0 {
		return l.endOfBookmarkedWindow(ctx, last)
	}
	// The lane has delivered rows beyond its last bookmark. Their windows must be skipped as well.
	if isPacked := last.Length > 0; !isPacked {
		// Assume that those rows are within 1024 input rows of the bookmark, which starts at row Offset of its
		// window. If the window ends sooner than that, the next one is skipped too.
		return l.skipWindow(ctx, last.Position, last.Length, last.Offset+1024)
	}
	// Assume that each window yields as many packed rows as the bookmarked one, and add a margin of 25%.
	extraWindows := 1 + rowsBeyond*5/4/last.Rows
	next, err := l.endOfBookmarkedWindow(ctx, last)
	for ; extraWindows > 0 && err == nil; extraWindows-- {
		next, err = l.skipWindow(ctx, next, last.Length, noMinRows)
	}
	return next, err
}

// endOfBookmarkedWindow returns the position after the window of mark. It reads the window only if necessary.
func (l *lane) endOfBookmarkedWindow(ctx context.Context, mark bookmark.Bookmark) (bookmark.Position, error) {
	if mark.HasWindowEnd() {
		return bookmark.Position{Pass: mark.Pass, File: mark.Until.File, Row: mark.Until.Row}, nil
	}
	return l.skipWindow(ctx, mark.Position, mark.Length, noMinRows)
}

// noMinRows makes skipWindow skip exactly one window.
const noMinRows = 0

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
			return l.skipWindow(ctx, next, length, noMinRows)
		}
		return next, nil
	}
	return from, nil
}
