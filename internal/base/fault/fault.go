// Package fault classifies errors by [Kind], and records the option that causes or fixes them. Python chooses its
// exception type by the kind, never by the message, which may contain arbitrary file names.
//
// An error is transient if it is caused by the machine, the network or a cancellation rather than by the data: see
// [IsTransient].
//
// Messages refer to options by their Go names, as in Options.SkipBad. [Respell] translates these to the names used by
// the shardfeed command or by Python.
package fault

import (
	"errors"
	"fmt"
	"io/fs"
	"syscall"

	"github.com/shardfeed/shardfeed/internal/base/lazy"
)

// Kind classifies an error by its cause.
type Kind int

// The kinds of errors.
const (
	Other         Kind = iota
	BadOption          // an option is invalid, or is incompatible with the data
	Unreadable         // a file is corrupt, or its disk or server has failed
	Missing            // a file doesn't exist
	BatchMismatch      // a saved position is incompatible with the global batch size
)

// ErrWarned marks errors that are passed to Options.Skipped and are also reported through Options.Warn.
var ErrWarned = errors.New("part of a data file could not be read and was skipped")

// ErrIncomplete indicates that a sample in an archive is missing a required file or field.
var ErrIncomplete = errors.New("a sample in the archive is missing a required file or field")

// ErrNoColumn indicates that a file lacks a column that was requested by name.
var ErrNoColumn = errors.New("the file has no column")

// Error attaches a Kind to an error, without changing its message.
type Error struct {
	Kind   Kind
	Option string // for BadOption, the name of the option if known, such as Options.SkipBad
	Err    error
}

// Error returns the message of e.Err.
func (e *Error) Error() string { return e.Err.Error() }

// Unwrap returns Err.
func (e *Error) Unwrap() error { return e.Err }

// MarkUnreadable wraps err with the kind Unreadable. It returns err unchanged if err is nil or has the kind
// BadOption.
func MarkUnreadable(err error) error {
	if err == nil || KindOf(err) == BadOption {
		return err
	}
	return &Error{Kind: Unreadable, Err: err}
}

// Option wraps err with the kind BadOption. name is the option that caused the error.
func Option(name string, err error) error { return &Error{BadOption, name, err} }

// BatchMismatchf is like fmt.Errorf, but returns an error of the kind BatchMismatch.
func BatchMismatchf(format string, args ...any) error {
	return &Error{Kind: BatchMismatch, Err: fmt.Errorf(format, args...)}
}

var optionNamePattern = lazy.Regexp(`\b(Options|Config|Images|Packing|Streaming)\.[A-Z]\w*`)

// Optionf is like fmt.Errorf, but returns an error of the kind BadOption. The error is attributed to the first option
// name that appears in format.
func Optionf(format string, args ...any) error {
	return Option(optionNamePattern().FindString(format), fmt.Errorf(format, args...))
}

// KindOf returns the kind of err. An operating system error in the chain takes precedence; otherwise the outermost
// [Error] determines the kind.
func KindOf(err error) Kind {
	if errors.Is(err, fs.ErrNotExist) {
		return Missing
	}
	if _, ok := errors.AsType[syscall.Errno](err); ok {
		return Unreadable
	}
	if e, ok := errors.AsType[*Error](err); ok {
		return e.Kind
	}
	return Other
}

// ErrShortened indicates that a saved position is past the end of the file that it refers to.
var ErrShortened = errors.New("the file or the read options have changed since the state was saved")
