package stream

import (
	"context"
	"errors"
	"fmt"
)

// explainOmittedColumn adds the likely cause to an error from packing or from the transform. w is the window
// (chunk of input rows) that was being processed.
//
// If a column is inconsistent between files, the window omits it, and w.Omitted says why (see
// shards.Stream.OmitOddColumns). That is not an error by itself, since the run may not need the column. But if
// something then fails, the missing column is the probable cause.
func (s *Stream) explainOmittedColumn(w *shuffleWindow, err error) error {
	switch {
	case w.Omitted == nil || errors.Is(err, context.Canceled):
		return err
	case s.Transform == nil:
		return w.Omitted
	}
	return fmt.Errorf("%w\nThis error may have occurred because a column could not be passed to the transform: %w", err, w.Omitted)
}
