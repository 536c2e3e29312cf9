package stream

import (
	"context"
	"fmt"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
)

// This file finds the origin of each document that a stream outputs: the file and row that it was made from. A
// transform gets several input rows per call, in a TransformBatch, and may return any number of output rows. So the
// stream relies on the transform to report the mapping with SetInputs.

// unknownInput is used in place of an input row index when the transform has not reported which input produced an
// output row.
const unknownInput = -1

// SetInputs records which input row produced each of the transform's output rows. For example, [0, 0, 2] means that row
// 0 produced two rows, row 1 was dropped, and row 2 produced one.
func (b *TransformBatch) SetInputs(inputs []int) { b.inputs = slices.Clone(inputs) }

// checkInputs verifies that SetInputs was given one valid index for each row of columns, the transform's output. It
// returns nil if SetInputs was not called or columns is empty.
func (b *TransformBatch) checkInputs(columns []batch.Column) error {
	if b.inputs == nil || len(columns) == 0 {
		return nil
	}
	if len(b.inputs) != columns[0].Rows {
		return fmt.Errorf("the transform returned %d rows, but passed %d indexes to SetInputs; pass one index per output row",
			columns[0].Rows, len(b.inputs))
	}
	for _, input := range b.inputs {
		isInputRow := 0 <= input && input < len(b.origins) // b.origins has one entry per input row
		if !isInputRow && input != unknownInput {
			return fmt.Errorf("index %d passed to SetInputs is out of range for %d input rows", input, len(b.origins))
		}
	}
	return nil
}

// inputIndex returns the index in output.origins of the input row that produced the given output row, or unknownInput
// if the transform did not report it.
func (s *Stream) inputIndex(output *transformOutput, row int) int {
	switch {
	case s.Transform == nil:
		return row
	case len(output.origins) == 1: // the only input produced all output rows
		return 0
	case output.inputs == nil: // SetInputs was not called
		return unknownInput
	}
	return output.inputs[row]
}

// Origins returns the source file and row of each document in sample, waiting until the sample is available. If a
// document's input row is unknown, all rows of that transform call are listed as candidates.
//
// newOrigin builds the origin for a file and row. Its results are cached, so every call must pass an equivalent
// function.
func (s *Stream) Origins(ctx context.Context, sample int, newOrigin func(file string, row int) batch.Origin) ([]batch.Origin, error) {
	// There is one piece for each document in the sample. It refers to an output row of one transform call.
	pieces, err := s.awaitPieces(ctx, sample)
	if err != nil {
		return nil, err
	}
	// locate converts the stream's internal reference to a row into the public form.
	locate := func(o rowOrigin) batch.Origin { return newOrigin(s.files.Locate(o.file, o.row)) }
	origins := make([]batch.Origin, len(pieces))
	// The documents of a sample are scattered in memory. For speed, this first loop only fetches the internal file
	// and row of each, so that the processor can overlap the cache misses. It stores them in origins temporarily.
	for i, p := range pieces {
		origins[i].Row = unknownInput
		if input := s.inputIndex(p.output, p.row); input != unknownInput {
			origins[i].File = p.output.origins[input].file
			origins[i].Row = p.output.origins[input].row
		}
	}
	// The second loop replaces each fetched file and row with its public form.
	for i, p := range pieces {
		if o := origins[i]; o.Row != unknownInput {
			origins[i] = locate(rowOrigin{file: o.File, row: o.Row})
			continue
		}
		origins[i] = newOrigin("", -1) // the file and row are unknown
		origins[i].Candidates = p.output.resolveOrigins(locate)
	}
	return origins, nil
}

// resolveOrigins returns the file and row of each of out's input rows, as resolved by locate. The result is computed
// once and cached.
func (out *transformOutput) resolveOrigins(locate func(rowOrigin) batch.Origin) []batch.Origin {
	out.locateOnce.Do(func() {
		out.located = make([]batch.Origin, len(out.origins))
		for i, o := range out.origins {
			out.located[i] = locate(o)
		}
	})
	return out.located
}
