package stream

import (
	"context"
	"errors"
	"fmt"
)

// explainOmittedColumn adds a likely cause to err, an error from transforming or packing the rows of w.
//
// A column that is inconsistent between files is omitted from w, with the reason in w.Omitted. That is not an error in
// itself, since the run may not need the column, but it probably explains a subsequent failure.
func (s *Stream) explainOmittedColumn(w *shuffleWindow, err error) error {
	switch {
	case w.Omitted == nil || errors.Is(err, context.Canceled):
		return err
	case s.Transform == nil:
		return w.Omitted
	}
	return fmt.Errorf("%w\nThis error may have occurred because a column could not be passed to the transform: %w", err, w.Omitted)
}
