package stream

import (
	"context"
	"errors"
	"io"

	"github.com/shardfeed/shardfeed/internal/base/fault"
)

// The bookmarks of earlier releases have no records. It is then unknown which documents of a lane's current
// window were delivered, so a change leaves out the rest of that window.

// jumpWithoutRecords returns the jump of a lane that has such bookmarks, or none.
func (l *lane) jumpWithoutRecords(ctx context.Context, st Start, marks bookmarks) (jump, error) {
	passed, reached := st.delivered(l.number, marks)
	next, err := l.nextWindowStart(ctx, marks, reached)
	return jump{backlog: backlog{next: next}, before: passed, losses: losses{uncounted: 1}}, err
}

// nextWindowStart returns the target of a jump: the start of the first window from which none of
// the lane's rows before reached has come.
func (l *lane) nextWindowStart(ctx context.Context, marks bookmarks, reached int) (readPosition, error) {
	last, ok := marks.at(reached - 1)
	if !ok && len(marks) > 0 { // nothing has come since a jump
		return marks[0].readPosition, nil
	}
	if !ok {
		return l.skipWindow(ctx, readPosition{}, l.stream.length(), 0)
	}
	if last.isJump() {
		return last.readPosition, nil
	}
	// A bookmark in the short form doesn't say where its window ends, so that window is read again.
	// Such a cursor may also have delivered rows beyond its only bookmark. They are assumed to come
	// from sections with about as many rows as the bookmarked one, and their windows are left out too.
	windows, needed := 0, 0
	if beyond := reached - last.end(); beyond > 0 && last.length > 0 {
		windows = 1 + beyond*5/4/last.rows
	} else if beyond > 0 {
		needed = last.offset + 1024 // an unpacked window has many sections
	}
	next := readPosition{pass: last.pass, file: last.until.file, row: last.until.row}
	var err error
	if last.until == (fileRow{}) || needed > 0 {
		next, err = l.skipWindow(ctx, last.readPosition, last.length, needed)
	}
	for ; windows > 0 && err == nil; windows-- {
		next, err = l.skipWindow(ctx, next, last.length, 0)
	}
	return next, err
}

// skipWindow reads the window that begins at a position, and returns the position after it. length
// is the packed length before the change, on which the size of the window depends. If the window
// has fewer rows than needed, skipWindow skips the next one too.
func (l *lane) skipWindow(ctx context.Context, from readPosition, length, needed int) (readPosition, error) {
	for lastPass := from.pass + l.order.Lanes; from.pass <= lastPass; from = (readPosition{pass: from.pass + 1}) {
		files := l.order.filesOf(l.number, from.pass)
		scanner := l.stream.files.Scan(ctx, files[min(from.file, len(files)):], from.row, l.stream.windowLimit(length))
		read, err := scanner.Next()
		scanner.Close()
		switch {
		case err == io.EOF:
			continue
		case errors.Is(err, fault.ErrShortened):
			return readPosition{pass: from.pass, file: from.file + 1}, nil
		case err != nil:
			return from, err
		}
		countFrom(read, from.file)
		until, rows := endOf(read.Spans), read.Len()
		_ = read.Close() // it was only read
		next := readPosition{pass: from.pass, file: until.file, row: until.row}
		if rows < needed {
			return l.skipWindow(ctx, next, length, 0)
		}
		return next, nil
	}
	return from, nil
}
