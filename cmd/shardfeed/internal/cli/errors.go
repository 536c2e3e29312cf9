// Package cli provides the helpers shared by all commands: usage errors, messages, progress display, flag types and
// signal handling.
//
// Results go to standard output. Everything else goes to standard error, through Logf, Warn or a ProgressBar.
package cli

import (
	"errors"
	"fmt"
	"strings"
)

type usageError struct{ error }

func (e usageError) Unwrap() error { return e.error }

// Usage marks err as a usage error, which causes exit status 2. It returns nil if err is nil.
func Usage(err error) error {
	if err == nil {
		return nil
	}
	return usageError{err}
}

// Usagef is like fmt.Errorf, but returns a usage error.
func Usagef(format string, args ...any) error {
	return usageError{fmt.Errorf(format, args...)}
}

// IsUsage reports whether err is a usage error.
func IsUsage(err error) bool {
	_, ok := errors.AsType[usageError](err)
	return ok
}

// ReplacePaths replaces internal paths in err's message, such as temporary files, with names that the user will
// recognize. oldnew lists pairs of old and new strings, as in strings.NewReplacer. ReplacePaths returns nil if err is
// nil.
func ReplacePaths(err error, oldnew ...string) error {
	if err == nil {
		return nil
	}
	return rewordedError{err, strings.NewReplacer(oldnew...).Replace(err.Error())}
}

type rewordedError struct {
	cause error
	text  string
}

func (e rewordedError) Error() string { return e.text }
func (e rewordedError) Unwrap() error { return e.cause }

// CaptureClose calls close and stores its error in *err, unless *err is already set. It is meant to be deferred.
func CaptureClose(err *error, close func() error) {
	closeErr := close()
	if *err == nil {
		*err = closeErr
	}
}
