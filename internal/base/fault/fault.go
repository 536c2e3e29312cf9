// Package fault gives errors a kind, and the option that causes or fixes them. Python chooses its
// exception by the kind, so the text of a message, which may have any file name, never decides.
//
// Messages name options as Go does, as in Options.SkipBad. [Respell] gives them the names that
// the command or Python uses.
package fault

import (
	"errors"
	"fmt"
	"io/fs"
	"syscall"

	"github.com/shardfeed/shardfeed/internal/base/lazy"
)

// Kind says what the user has to change.
type Kind int

// The kinds of errors.
const (
	Other      Kind = iota
	BadOption       // an option is wrong, or doesn't fit the data
	Unreadable      // a file is damaged, or its disk or server fails
	Missing         // a file doesn't exist
	OtherBatch      // a saved position doesn't fit the size of the global batch
)

// ErrWarned is matched by an error for Options.Skipped that Options.Warn reports too.
var ErrWarned = errors.New("part of a data file could not be read and was skipped")

// ErrIncomplete is matched by the error for a sample of an archive that lacks a file.
var ErrIncomplete = errors.New("a sample in the archive is missing a required file or field")

// Error is an error with a kind. It has the text of Err.
type Error struct {
	Kind   Kind
	Option string // such as Options.SkipBad, if the kind is BadOption and the option is known
	Err    error
}

// Error returns the text of Err.
func (e *Error) Error() string { return e.Err.Error() }

// Unwrap returns Err.
func (e *Error) Unwrap() error { return e.Err }

// MarkUnreadable returns err with the kind Unreadable, unless it is nil or blames an option.
func MarkUnreadable(err error) error {
	if err == nil || KindOf(err) == BadOption {
		return err
	}
	return &Error{Kind: Unreadable, Err: err}
}

// Option returns err with the kind BadOption.
func Option(name string, err error) error { return &Error{BadOption, name, err} }

// OtherBatchf is like fmt.Errorf for an error of the kind OtherBatch.
func OtherBatchf(format string, args ...any) error {
	return &Error{Kind: OtherBatch, Err: fmt.Errorf(format, args...)}
}

var optionInText = lazy.Regexp(`\b(Options|Config|Images|Packing|Streaming)\.[A-Z]\w*`)

// Optionf is like fmt.Errorf for an error of the kind BadOption. Its option is the first one that
// format names.
func Optionf(format string, args ...any) error {
	return Option(optionInText().FindString(format), fmt.Errorf(format, args...))
}

// KindOf returns the kind of an error. An error of the system decides, or else the outermost [Error].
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

// ErrShortened marks a saved position that lies beyond the end of its file.
var ErrShortened = errors.New("the file or the read options have changed since the state was saved")
