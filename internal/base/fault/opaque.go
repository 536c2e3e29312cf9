package fault

import "errors"

// Opaque returns an error with the text of err, whose causes errors.Is finds and errors.As doesn't. It is for
// an error whose fields would mislead the callers, such as a sample number that belongs to other data.
func Opaque(err error) error { return opaque{err} }

type opaque struct{ error }

func (o opaque) Is(target error) bool { return errors.Is(o.error, target) }
