// Package cli has what all commands share: errors, messages, progress, kinds of
// flags, and the handling of signals.
//
// Results go to standard output. Everything else goes to standard error, through
// Say, Warn or a ProgressBar.
package cli

import (
	"errors"
	"fmt"
	"strings"
)

type usageError struct{ error }

func (e usageError) Unwrap() error { return e.error }

// Usage marks err as a mistake in the command line, which makes the exit status 2.
// It returns nil if err is nil.
func Usage(err error) error {
	if err == nil {
		return nil
	}
	return usageError{err}
}

// Usagef formats an error and marks it as Usage does.
func Usagef(format string, args ...any) error {
	return usageError{fmt.Errorf(format, args...)}
}

// IsUsage reports whether err is a mistake in the command line.
func IsUsage(err error) bool {
	_, ok := errors.AsType[usageError](err)
	return ok
}

// RenamePaths replaces paths in the text of err, such as those of temporary files, by
// names that the user knows. The arguments are pairs of old and new text. It returns
// nil if err is nil.
func RenamePaths(err error, oldnew ...string) error {
	if err == nil {
		return nil
	}
	return renamedError{err, strings.NewReplacer(oldnew...).Replace(err.Error())}
}

type renamedError struct {
	cause error
	text  string
}

func (e renamedError) Error() string { return e.text }
func (e renamedError) Unwrap() error { return e.cause }

// Closing calls close, and stores its error in *err unless *err is already set. It is for
// defer statements.
func Closing(err *error, close func() error) {
	closeErr := close()
	if *err == nil {
		*err = closeErr
	}
}
