package stream

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/remote/redact"
)

// This file reads the input for one call of the user's transform from a window, which is a table of rows that were
// loaded and shuffled together. It also tracks the file and row that each input row came from.

// rowOrigin identifies an input row by file and row number, and holds its random seed for the current pass over the
// files.
type rowOrigin struct {
	file     string
	row      int
	seed     uint64
	position int // the row's index in its shuffled window
}

// sampleID returns the ID that the transform sees for this row in Batch.Samples. It consists of 53 random bits, so it
// is almost certainly unique and fits exactly in a float64.
func (o rowOrigin) sampleID() int { return int(o.seed >> 11) }

// readInput builds an input batch for the user's transform from the given rows of w. Incomplete rows are skipped, up to
// the limit set by Options.SkipBad.
func (s *Stream) readInput(ctx context.Context, w *shuffleWindow, rows []int) (*TransformBatch, error) {
	b, err := s.readCompleteRows(ctx, w, rows)
	if err == nil {
		b, err = s.reorderInput(b)
	}
	if err != nil {
		return nil, err
	}
	input := &TransformBatch{Batch: b, stream: s, origins: make([]rowOrigin, len(b.Samples))}
	for i, row := range b.Samples {
		input.origins[i] = w.originOf(row)
		if len(w.Late) > 0 {
			input.Late = append(input.Late, w.Late[row])
		}
		b.Samples[i] = input.origins[i].sampleID()
	}
	return input, nil
}

// readCompleteRows reads the given rows of w into a batch. Incomplete rows, such as tar samples with a missing member,
// are skipped up to the limit set by Options.SkipBad.
func (s *Stream) readCompleteRows(ctx context.Context, w *shuffleWindow, rows []int) (*batch.Batch, error) {
	rows = slices.Clone(rows)
	for {
		b, err := w.Read(ctx, batch.Step{Epoch: w.start.Pass, Samples: rows})
		bad, ok := errors.AsType[*batch.SampleError](err)
		if !ok { // success, or an error that is not about one row
			return b, err
		}
		from := w.originOf(bad.Sample) // report the file and row, since bad.Sample is only a row of the table
		if !errors.Is(bad, fault.ErrIncomplete) {
			return nil, fmt.Errorf("pipeline: %s: %w", s.rowName(from), bad.Err)
		}
		if err := s.files.Skip(from.file, from.row, bad.Err); err != nil {
			return nil, err
		}
		rows = slices.DeleteFunc(rows, func(row int) bool { return row == bad.Sample })
	}
}

// rowName formats o as "row N of FILE" for use in messages.
func (s *Stream) rowName(o rowOrigin) string {
	file, row := s.locateRow(o)
	return fmt.Sprintf("row %d of %s", row, file)
}

// locateRow returns the path of the file that contains o, with credentials removed, and o's row number in that file.
func (s *Stream) locateRow(o rowOrigin) (file string, row int) {
	listedFile := s.files.Path(o.file)
	actualFile, actualRow := s.files.Locate(o.file, o.row)
	// Usually these are the same file. But in a directory of images, o.file stands for several files that are read
	// together, and the row may come from any of them.
	if redact.Path(actualFile) != listedFile {
		return redact.Path(actualFile), actualRow
	}
	return listedFile, o.row
}
