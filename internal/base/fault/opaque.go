package fault

import "errors"

// Opaque wraps err so that errors.Is still matches its causes, but errors.As does not. The message is unchanged. Use
// it for an error whose fields would mislead callers, such as a sample index that refers to a different dataset.
func Opaque(err error) error { return opaqueError{err} }

type opaqueError struct{ error }

func (o opaqueError) Is(target error) bool { return errors.Is(o.error, target) }
