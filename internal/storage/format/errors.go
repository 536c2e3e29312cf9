package format

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/storage/note"
)

// ExplainEOF replaces io.EOF and io.ErrUnexpectedEOF with an error saying that the file is truncated. It returns
// other errors unchanged.
func ExplainEOF(err error) error {
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return errors.New("the file is truncated; copy it again")
	}
	return err
}

// MatchesMagic reports whether file starts with magic, or is a truncated prefix of magic. It returns false if reading
// fails.
func MatchesMagic(file io.ReaderAt, magic string) bool {
	head := make([]byte, len(magic))
	n, err := file.ReadAt(head, 0)
	return (err == nil || err == io.EOF) && string(head[:n]) == magic[:n]
}

// RowError records an error, and the file and row in which it occurred.
type RowError struct {
	File string
	Row  int // zero-based row number
	Err  error
}

// Error returns the file, the row and the cause.
func (e *RowError) Error() string { return fmt.Sprintf("%s: row %d: %v", e.File, e.Row, e.Err) }

// Unwrap returns the cause.
func (e *RowError) Unwrap() error { return e.Err }

// ErrAgain is returned by Part.Read if a column's inferred type turns out to be wrong. The next call to Read uses the
// corrected type.
var ErrAgain = errors.New("column type does not match the type inferred from the first rows")

// ErrType indicates that a value does not match its column's inferred type: see [TypeInference]. The row itself is
// valid, so it is never skipped.
var ErrType = errors.New("value does not match the type inferred from the first rows")

// TypeError is an ErrType that identifies the affected column.
type TypeError struct {
	Column string
	Err    error
}

// Error implements error.
func (e *TypeError) Error() string { return e.Err.Error() }

// Unwrap returns Err and ErrType.
func (e *TypeError) Unwrap() []error { return []error{e.Err, ErrType} }

// markedError wraps an error so that errors.Is also matches a sentinel error. The message is unchanged.
type markedError struct {
	error
	sentinel error
}

func (m *markedError) Unwrap() []error { return []error{m.error, m.sentinel} }

// Mark wraps err so that errors.Is also matches sentinel, without changing the message. It returns nil if err is nil.
func Mark(err, sentinel error) error {
	if err == nil {
		return nil
	}
	return &markedError{err, sentinel}
}

// lineError records an error and its line number in a text file.
type lineError struct {
	line int
	err  error
}

func (e *lineError) Error() string { return fmt.Sprintf("line %d: %v", e.line, e.err) }

func (e *lineError) Unwrap() error { return e.err }

// ErrChecksum indicates that data does not match its checksum.
var ErrChecksum = errors.New("checksum mismatch: the file is corrupt; copy the file again")

// wrapReadErrors returns a copy of p whose Read function passes its errors through markUnreadable.
func (p Part) wrapReadErrors() Part {
	read, typed := p.Read, p.Typed
	p.Read = func(ctx context.Context, notes note.Sink, write func([]Column) error) error {
		return markUnreadable(read(ctx, notes, write))
	}
	if typed != nil {
		p.Typed = func(columns []Column) Part { return typed(columns).wrapReadErrors() }
	}
	return p
}

// markUnreadable classifies err as caused by an unreadable file. An error in a line of text is returned unchanged,
// because different parsing options may fix it.
func markUnreadable(err error) error {
	if _, ok := errors.AsType[*lineError](err); ok {
		return err
	}
	return fault.MarkUnreadable(err)
}

var (
	// ErrWholeRow marks an error that affects an entire row, not just one column. See [ColumnErrors].
	ErrWholeRow = errors.New("the row is corrupt, so none of its columns can be read")
	// ErrUnstreamable indicates that a file is valid, but cannot be read with Mode.Streamed.
	ErrUnstreamable = errors.New("the file cannot be streamed because its data is not stored in row order")
	// ErrRestOfFile marks an error that makes the rest of the file unreadable, so skipping the row does not help.
	ErrRestOfFile = errors.New("the rest of the file cannot be read")
)
