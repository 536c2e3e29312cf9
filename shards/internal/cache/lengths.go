package cache

import (
	"context"
)

// ReadLengths implements mapped.Reader. It holds one chunk at a time.
func (t *Lazy) ReadLengths(ctx context.Context, column, first int, lengths []int) error {
	for len(lengths) > 0 {
		i := t.pieces.parts.At(first)
		release, err := t.pieces.hold(ctx, []int{i})
		if err != nil {
			return err
		}
		part := &t.pieces.parts.All[i]
		n := min(len(lengths), part.End-first)
		err = part.Table.ReadLengths(ctx, column, first-part.First, lengths[:n])
		release()
		if err != nil {
			return err
		}
		first, lengths = first+n, lengths[n:]
	}
	return nil
}
