package stream

import (
	"context"
	"errors"
	"io"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/pipeline/internal/bookmark"
)

// The bookmarks of earlier releases have no records. It is then unknown which documents of a lane's current
// window were delivered, so a change leaves out the rest of that window.

// jumpWithoutRecords returns the jump of a lane whose bookmarks have no records, or that has no bookmarks.
func (l *lane) jumpWithoutRecords(ctx context.Context, st bookmark.Start, marks bookmark.List) (jump, error) {
	passed, reached := st.Delivered(l.number, marks)
	next, err := l.nextWindowStart(ctx, marks, reached)
	return jump{Backlog: bookmark.Backlog{Next: next}, before: passed, losses: bookmark.Losses{Uncounted: 1}}, err
}

// nextWindowStart returns the start of the first window that has no delivered rows, so that a jump to it
// repeats nothing. reached is the number of the row after the lane's highest delivered one.
func (l *lane) nextWindowStart(ctx context.Context, marks bookmark.List, reached int) (bookmark.Position, error) {
	last, ok := marks.At(reached - 1)
	if !ok && len(marks) > 0 { // no row was delivered since a jump
		return marks[0].Position, nil
	}
	if !ok {
		return l.skipWindow(ctx, bookmark.Position{}, l.stream.length(), 0)
	}
	if last.IsJump() {
		return last.Position, nil
	}
	// A bookmark in the short form lacks the end of its window, so that window is read again.
	//
	// Such a cursor may also have delivered rows beyond its only bookmark, and their windows must be skipped
	// as well. With packing, their number is estimated from the size of the bookmarked section, plus a margin
	// of a quarter.
	windows, needed := 0, 0
	if beyond := reached - last.End(); beyond > 0 && last.Length > 0 {
		windows = 1 + beyond*5/4/last.Rows
	} else if beyond > 0 {
		needed = last.Offset + 1024 // an unpacked window has many sections
	}
	next := bookmark.Position{Pass: last.Pass, File: last.Until.File, Row: last.Until.Row}
	var err error
	if last.Until == (bookmark.FileRow{}) || needed > 0 {
		next, err = l.skipWindow(ctx, last.Position, last.Length, needed)
	}
	for ; windows > 0 && err == nil; windows-- {
		next, err = l.skipWindow(ctx, next, last.Length, 0)
	}
	return next, err
}

// skipWindow reads the window that begins at a position, and returns the position after it. length
// is the packed length before the change, on which the size of the window depends. If the window
// has fewer rows than needed, skipWindow skips the next one too.
func (l *lane) skipWindow(ctx context.Context, from bookmark.Position, length, needed int) (bookmark.Position, error) {
	for lastPass := from.Pass + l.order.Lanes; from.Pass <= lastPass; from = (bookmark.Position{Pass: from.Pass + 1}) {
		files := l.order.filesOf(l.number, from.Pass)
		scanner := l.stream.files.Scan(ctx, files[min(from.File, len(files)):], from.Row, l.stream.windowLimit(length))
		read, err := scanner.Next()
		scanner.Close()
		switch {
		case err == io.EOF:
			continue
		case errors.Is(err, fault.ErrShortened):
			return bookmark.Position{Pass: from.Pass, File: from.File + 1}, nil
		case err != nil:
			return from, err
		}
		countFrom(read, from.File)
		until, rows := bookmark.EndOf(read.Spans), read.Len()
		_ = read.Close() // it was only read
		next := bookmark.Position{Pass: from.Pass, File: until.File, Row: until.Row}
		if rows < needed {
			return l.skipWindow(ctx, next, length, 0)
		}
		return next, nil
	}
	return from, nil
}
