package stream

import (
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/value"
)

// The hashes in saved positions cover the columns in their stored order, in which v0.5.0 delivered them: see traits.Moves.
// A transform in Go and packing get their input in that order, since they may pass it on. Other rows are put back
// into it only to be hashed.

// inStoredOrder returns the columns of the files in their stored order.
func (s *Stream) inStoredOrder(columns []batch.Column) []batch.Column {
	places := s.Traits().Moves.Places
	return slices.SortedStableFunc(slices.Values(columns), func(a, b batch.Column) int { return places[a.Name] - places[b.Name] })
}

// asInput returns a batch of the files as the transform or packing gets it. It takes over b.
func (s *Stream) asInput(b *batch.Batch) (*batch.Batch, error) {
	if s.Traits().Moves == nil || s.Foreign || s.Transform == nil && s.packing == nil {
		return b, nil
	}
	defer b.Release()
	input, err := batch.From(b.Step, s.inStoredOrder(columnsOf(b))...)
	if err == nil {
		input.Nulls, input.Kinds, input.Traits = b.Nulls, b.Kinds, b.Traits
	}
	return input, err
}

// unmoved returns a copy of the columns of the files in which these, and the members of a matrix, have their stored order.
func (s *Stream) unmoved(columns []batch.Column) []batch.Column {
	moves := s.Traits().Moves
	var shape value.Buffer // follows the numbers of a whole value
	if s.Options.Whole {
		shape.Int(0)
	}
	columns = s.inStoredOrder(columns)
	for i, c := range columns {
		if c.Name != moves.Matrix || c.Type >= batch.Float16 { // floats aren't hashed
			continue
		}
		columns[i].Data = aligned(c.Data)
		for row := range c.Rows {
			from, to := c.Row(row).Data, columns[i].Row(row).Data
			begin := len(from) - len(shape) - len(moves.Bytes) // negative only for a bad row
			for k := 0; k < len(moves.Bytes) && begin >= 0; k++ {
				to[begin+k] = from[begin+moves.Bytes[k]]
			}
		}
	}
	return columns
}
