package stream

import (
	"context"
	"errors"
	"fmt"
)

// blameOmitted adds the likely cause to an error of packing or of the transform, if the window
// omits a column in which its files differ. That is no error by itself, since the run may not need
// the column: see shards.Stream.OmitOddColumns.
func (s *Stream) blameOmitted(w *window, err error) error {
	switch {
	case w.Omitted == nil || errors.Is(err, context.Canceled):
		return err
	case s.Transform == nil:
		return w.Omitted
	}
	return fmt.Errorf("%w\nThe transform has got these rows without a column: %w", err, w.Omitted)
}
