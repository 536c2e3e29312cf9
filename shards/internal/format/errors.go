package format

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/shardfeed/shardfeed/internal/base/fault"
)

// Truncated returns a clearer error if a file ends early.
func Truncated(err error) error {
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return errors.New("the file is truncated; copy it again")
	}
	return err
}

// BeginsLike reports whether a file begins with a magic number, or ends within it. It returns false if reading fails.
func BeginsLike(file io.ReaderAt, magic string) bool {
	head := make([]byte, len(magic))
	n, err := file.ReadAt(head, 0)
	return (err == nil || err == io.EOF) && string(head[:n]) == magic[:n]
}

// RowError is an error in a row.
type RowError struct {
	File string
	Row  int // counted from 0
	Err  error
}

// Error returns the file, the row and the cause.
func (e *RowError) Error() string { return fmt.Sprintf("%s: row %d: %v", e.File, e.Row, e.Err) }

// Unwrap returns the cause.
func (e *RowError) Unwrap() error { return e.Err }

// ErrAgain is the error of Part.Read if it needs another type for a column than it has
// guessed. The next call has the right one.
var ErrAgain = errors.New("column type does not match the type inferred from the first rows")

// ErrType marks the error for a value that needs another type than was guessed: see [Guess]. Its row is
// good, and is never skipped.
var ErrType = errors.New("value does not match the type inferred from the first rows")

// TypeError is an ErrType that tells its column.
type TypeError struct {
	Column string
	Err    error
}

// Error implements error.
func (e *TypeError) Error() string { return e.Err.Error() }

// Unwrap returns Err and ErrType.
func (e *TypeError) Unwrap() []error { return []error{e.Err, ErrType} }

// marked is an error that also matches another one.
type marked struct {
	error
	as error
}

func (m *marked) Unwrap() []error { return []error{m.error, m.as} }

// Mark returns an error with the text of err that also matches as. It returns nil if err is nil.
func Mark(err, as error) error {
	if err == nil {
		return nil
	}
	return &marked{err, as}
}

// lineError is an error in a line of text.
type lineError struct {
	line int
	err  error
}

func (e *lineError) Error() string { return fmt.Sprintf("line %d: %v", e.line, e.err) }

func (e *lineError) Unwrap() error { return e.err }

// ErrChecksum is the error for data that differs from its checksum.
var ErrChecksum = errors.New("checksum mismatch: the file is corrupt; copy the file again")

// markingUnreadable returns the part with errors that unreadableFile has marked.
func (p Part) markingUnreadable() Part {
	read, typed := p.Read, p.Typed
	p.Read = func(ctx context.Context, write func([]Column) error) error { return unreadableFile(read(ctx, write)) }
	if typed != nil {
		p.Typed = func(columns []Column) Part { return typed(columns).markingUnreadable() }
	}
	return p
}

// unreadableFile marks an error as an unreadable file, unless it is about the text of a line, which options may fix.
func unreadableFile(err error) error {
	if _, ok := errors.AsType[*lineError](err); ok {
		return err
	}
	return fault.MarkUnreadable(err)
}

var (
	// ErrWholeRow marks an error that spoils its whole row, and not just one column: see [Faults].
	ErrWholeRow = errors.New("the row is corrupt, so none of its columns can be read")
	// ErrUnstreamable marks the error for a good file that can't be read with Mode.Streamed.
	ErrUnstreamable = errors.New("the file cannot be streamed because its data is not stored in row order")
	// ErrRest marks an error that spoils the rest of its file, so that skipping a row doesn't help.
	ErrRest = errors.New("the rest of the file cannot be read")
)
