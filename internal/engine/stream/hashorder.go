package stream

import (
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/value"
)

// This file puts columns into the hash order, on which the hashes in checkpoints depend.
//
// The reader delivers JSON columns in the order of their keys. In the hash order, each column appears at its first
// non-null value instead. If the two differ, traits.Moves maps one to the other.
//
// The hash order is restored in two places: before a Go transform or packing, whose output may depend on it, and before
// hashing untransformed rows.

// sortColumns returns a copy of columns sorted into the hash order.
func (s *Stream) sortColumns(columns []batch.Column) []batch.Column {
	places := s.Traits().Moves.Places // the index of each column in the hash order, by name
	return slices.SortedStableFunc(slices.Values(columns), func(a, b batch.Column) int { return places[a.Name] - places[b.Name] })
}

// reorderInput returns b with its columns in the hash order, which Go transforms and sequence packing may depend
// on. If neither is in use, it returns b unchanged. It takes ownership of b.
func (s *Stream) reorderInput(b *batch.Batch) (*batch.Batch, error) {
	isProcessed := s.Transform != nil || s.packing != nil
	isProcessedInGo := isProcessed && !s.Foreign // a foreign transform runs in another process
	isReordered := s.Traits().Moves != nil
	if !isReordered || !isProcessedInGo {
		return b, nil
	}
	defer b.Release()
	input, err := batch.From(b.Step, s.sortColumns(ColumnsOf(b))...)
	if err == nil {
		input.Nulls, input.Kinds, input.Traits = b.Nulls, b.Kinds, b.Traits
	}
	return input, err
}

// restoreHashOrder returns a copy of the columns in the hash order, for hashing. If several stored
// columns were combined into one matrix column, it also restores the order of the values within each row of
// the matrix.
func (s *Stream) restoreHashOrder(columns []batch.Column) []batch.Column {
	moves := s.Traits().Moves
	// A matrix row ends with its values or, with Options.Whole, with its values and an encoded shape.
	// shapeSuffix is built only to measure the size of that shape.
	var shapeSuffix value.Buffer
	if s.Options.Whole {
		shapeSuffix.Int(0)
	}
	columns = s.sortColumns(columns)
	for i, c := range columns {
		if c.Name != moves.Matrix || isFloat(c) { // floats are not hashed
			continue
		}
		columns[i].Data = alignedCopy(c.Data)
		for row := range c.Rows {
			delivered, stored := c.Row(row).Data, columns[i].Row(row).Data
			// The values are delivered[begin:end]. moves.Bytes has an entry for each of their bytes.
			end := len(delivered) - len(shapeSuffix)
			begin := end - len(moves.Bytes)
			if begin < 0 { // a bad row may be too short to contain the values
				continue
			}
			// moves.Bytes is a permutation: byte k in the hash order is byte moves.Bytes[k] as delivered.
			for k, source := range moves.Bytes {
				stored[begin+k] = delivered[begin+source]
			}
		}
	}
	return columns
}
