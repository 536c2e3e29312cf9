package stream

import (
	"context"
	"errors"
	"fmt"
)

// explainOmittedColumn adds a hint to err, a transform or packing error, if a column was dropped from w because it is
// inconsistent between files. Dropping a column is not an error in itself, since it may be unused, but it is the likely
// cause of a later failure.
func (s *Stream) explainOmittedColumn(w *shuffleWindow, err error) error {
	switch {
	case w.Omitted == nil || errors.Is(err, context.Canceled):
		return err
	case s.Transform == nil:
		return w.Omitted
	}
	return fmt.Errorf("%w\nThis error may have occurred because a column could not be passed to the transform: %w", err, w.Omitted)
}
