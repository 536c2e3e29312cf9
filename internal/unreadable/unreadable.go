// Package unreadable marks the errors that a file or a server causes, as opposed to an option.
// Python raises OSError for them.
package unreadable

import "errors"

type marked struct{ error }

func (m marked) Unwrap() error { return m.error }

// Mark returns an error with the same text, for which Is reports true. It returns nil for nil.
func Mark(err error) error {
	if err == nil {
		return nil
	}
	return marked{err}
}

// Is reports whether an error wraps a result of Mark.
func Is(err error) bool {
	_, ok := errors.AsType[marked](err)
	return ok
}
