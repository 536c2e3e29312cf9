package stream

import (
	"context"
	"errors"
	"fmt"
)

// blameOmitted explains the error of a window that omits columns in which its files differ. Only
// packing and the transform can tell whether the run needs them, and they fail if it does.
func (s *Stream) blameOmitted(w *window, err error) error {
	switch {
	case w.Omitted == nil || errors.Is(err, context.Canceled):
		return err
	case s.Transform == nil:
		return w.Omitted
	}
	return fmt.Errorf("%w\nThe transform has got these rows without a column: %w", err, w.Omitted)
}
