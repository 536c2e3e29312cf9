package stream

import (
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/value"
)

// This file keeps states that were saved by v0.5.0 valid when the file reader reorders columns.
//
// v0.5.0 delivered columns in the order in which the file stores them, and the hashes in saved states depend
// on that order. The reader may now deliver a different order, which traits.Moves describes. So the stored
// order is restored in two places: before a Go transform or packing, whose output may depend on it, and before
// hashing untransformed rows.

// inStoredOrder returns the columns of the files in their stored order.
func (s *Stream) inStoredOrder(columns []batch.Column) []batch.Column {
	places := s.Traits().Moves.Places // the stored index of each column, by name
	return slices.SortedStableFunc(slices.Values(columns), func(a, b batch.Column) int { return places[a.Name] - places[b.Name] })
}

// asInput returns b with its columns in the order that the transform or packing expects. It takes ownership of b.
func (s *Stream) asInput(b *batch.Batch) (*batch.Batch, error) {
	isProcessed := s.Transform != nil || s.packing != nil
	isProcessedInGo := isProcessed && !s.Foreign // Foreign means in another process
	isReordered := s.Traits().Moves != nil
	if !isReordered || !isProcessedInGo {
		return b, nil
	}
	defer b.Release()
	input, err := batch.From(b.Step, s.inStoredOrder(columnsOf(b))...)
	if err == nil {
		input.Nulls, input.Kinds, input.Traits = b.Nulls, b.Kinds, b.Traits
	}
	return input, err
}

// restoreStoredOrder returns a copy of the columns in their stored order, for hashing. If several stored
// columns were combined into one matrix column, it also restores the order of the values within each row of
// the matrix.
func (s *Stream) restoreStoredOrder(columns []batch.Column) []batch.Column {
	moves := s.Traits().Moves
	// A row of the matrix ends with its values. With Options.Whole, they are followed by an encoded shape.
	var shapeSuffix value.Buffer
	if s.Options.Whole {
		shapeSuffix.Int(0)
	}
	columns = s.inStoredOrder(columns)
	for i, c := range columns {
		if c.Name != moves.Matrix || isFloat(c) { // floats aren't hashed
			continue
		}
		columns[i].Data = alignedCopy(c.Data)
		for row := range c.Rows {
			delivered, stored := c.Row(row).Data, columns[i].Row(row).Data
			begin := len(delivered) - len(shapeSuffix) - len(moves.Bytes) // the offset of the row's values
			if begin < 0 {                                                // a bad row, which is too short to contain the values
				continue
			}
			// moves.Bytes is a permutation: byte k in the stored order is byte moves.Bytes[k] as delivered.
			for k, source := range moves.Bytes {
				stored[begin+k] = delivered[begin+source]
			}
		}
	}
	return columns
}
