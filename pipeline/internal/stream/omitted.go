package stream

import (
	"context"
	"errors"
	"fmt"
)

// blameOmitted adds the likely cause to an error of packing or of the transform. If the files disagree on
// a column, a window omits that column (see shards.Stream.OmitOddColumns). That isn't an error by itself,
// since the run may not need the column. But if something then fails, the missing column is probably why.
func (s *Stream) blameOmitted(w *window, err error) error {
	switch {
	case w.Omitted == nil || errors.Is(err, context.Canceled):
		return err
	case s.Transform == nil:
		return w.Omitted
	}
	return fmt.Errorf("%w\nA column was omitted from the transform's input, which may have caused this error: %w", err, w.Omitted)
}
