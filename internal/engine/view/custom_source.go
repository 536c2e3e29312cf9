package view

import (
	"context"
	"errors"
	"fmt"
	"runtime/debug"
	"slices"
	"sync"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/rows/partial"
	rowtraits "github.com/shardfeed/shardfeed/internal/rows/traits"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/waiting/timing"
)

// customSource reads custom data (a user's implementation of pipeline.Data), and validates the batches it returns.
type customSource struct {
	name        string
	data        Data
	identity    any            // see CustomIdentity
	shardsTable *storage.Table // data itself if it is a *shards.Table, and otherwise nil
	rows        int
	isPacked    bool         // whether the rows will be packed; text is then treated as plain bytes
	limit       ReadLimit    // applies to inspecting and measuring the rows, but not to reading batches
	readTime    timing.Clock // the time that batches have spent in Data.Read

	// Set.discoverCustomColumns sets these fields.
	fields    []batch.Field    // the fields that every batch must have; nil until they are known
	kinds     []string         // the kind of each field, such as "string", or "" if unknown
	traits    rowtraits.Traits // metadata about the rows, such as their file format
	firstRows []int            // the first selected rows, which are read to inspect the columns

	// Packing and bucketing set these fields (custom_lengths.go).
	bucketedBy     string       // the column of lists or numbers that Bucket has measured, or ""
	mu             sync.Mutex   // guards unmeasuredRows
	unmeasuredRows map[int]bool // the rows that failed while their length was measured
}

// read calls the user's Read method and verifies that the batch has the requested samples and the expected columns. A
// panic in Read is returned as an error.
func (s *customSource) read(ctx context.Context, step batch.Step) (b *batch.Batch, err error) {
	// Turn a panic in user code into an error. It happens on one of our goroutines, where the user cannot recover it.
	defer func() {
		if p := recover(); p != nil {
			b = nil
			err = fmt.Errorf("pipeline: %s: Data.Read panicked: %v\n%s", s.describeRows(step.Samples...), p, debug.Stack())
		}
	}()
	stepCopy := step // user code may modify the samples
	stepCopy.Samples = slices.Clone(step.Samples)
	b, err = s.data.Read(ctx, stepCopy)
	if err != nil {
		return nil, s.wrapReadError(ctx, step, err)
	}
	if b == nil {
		return nil, fmt.Errorf("pipeline: %s: Data.Read returned no batch and no error", s.describeRows(step.Samples...))
	}
	if err := s.validateBatch(b, step); err != nil {
		b.Release()
		return nil, err
	}
	return b, nil
}

// wrapReadError annotates an error from the user's Read method with the dataset's name and the affected rows.
func (s *customSource) wrapReadError(ctx context.Context, step batch.Step, err error) error {
	wrap := func(err error) error { return s.wrapFailure(ctx, step, err) }
	return partial.Map[batch.SampleError](err, step.Samples, step.Samples, wrap)
}

// wrapFailure annotates a single failure with the dataset's name and the affected rows. It is a helper for
// wrapReadError, whose error may combine several failures.
func (s *customSource) wrapFailure(ctx context.Context, step batch.Step, err error) error {
	if isLostFile(err) {
		// The user's data has read a missing or corrupt file. Hide the error's type from errors.As, because callers
		// would take its row numbers for those of their own tables.
		return fmt.Errorf("pipeline: %s: %w", s.name, fault.Opaque(err))
	}
	if rowErr, ok := errors.AsType[*batch.SampleError](err); ok {
		cause := err
		if err == error(rowErr) { // avoid nesting one SampleError directly in another
			cause = rowErr.Err
		}
		// Put the row number in the message, because callers replace Sample with their own numbering.
		return &batch.SampleError{Sample: rowErr.Sample, Err: fmt.Errorf("%s: %w", s.describeRows(rowErr.Sample), cause)}
	}
	if err == ctx.Err() { // a cancellation is not about any row
		return err
	}
	return fmt.Errorf("pipeline: failed to read %s: %w", s.describeRows(step.Samples...), err)
}

// validateBatch checks that b contains the samples requested by step, the expected columns, and the right number of
// null flags.
func (s *customSource) validateBatch(b *batch.Batch, step batch.Step) error {
	if !slices.Equal(b.Samples, step.Samples) || b.Layout.Rows() != len(step.Samples) {
		return fmt.Errorf("pipeline: %s: Data.Read returned samples %v, but %v were requested; "+
			"it must return all requested samples in order", s.name, b.Samples, step.Samples)
	}
	if s.fields != nil && !slices.EqualFunc(b.Layout.Fields(), s.fields, batch.Field.Equal) {
		return fmt.Errorf("pipeline: %s: Data.Read returned columns %v, but previously returned %v; "+
			"return the same columns in every batch, and use batch.Ragged for variable-length rows",
			s.describeRows(step.Samples...), b.Layout.Fields(), s.fields)
	}
	return CheckNulls(b, s.name)
}

// CheckNulls returns an error unless each column in b.Nulls has one entry per sample. producer names the user code that
// returned b, for the error message.
func CheckNulls(b *batch.Batch, producer string) error {
	for column, nulls := range b.Nulls {
		if nulls != nil && len(nulls) != len(b.Samples) {
			return fmt.Errorf("pipeline: the batch from %s has %d samples, but Batch.Nulls has %d entries for column %q; "+
				"provide one entry per sample, or use SetNull", producer, len(b.Samples), len(nulls), column)
		}
	}
	return nil
}

// describeRows formats row indices for an error message, as in "rows [1 2] of train". Long lists are truncated.
func (s *customSource) describeRows(rows ...int) string {
	const maxListed = 32
	switch {
	case len(rows) == 1:
		return fmt.Sprintf("row %d of %s", rows[0], s.name)
	case len(rows) > maxListed:
		return fmt.Sprintf("rows %v and %d more of %s", rows[:maxListed], len(rows)-maxListed, s.name)
	}
	return fmt.Sprintf("rows %v of %s", rows, s.name)
}

// asBadRow returns the SampleError in err, and reports whether it is a permanent failure of a single row.
func asBadRow(err error) (*batch.SampleError, bool) {
	rowErr, ok := errors.AsType[*batch.SampleError](err)
	if !ok {
		return nil, false
	}
	isTemporary := fault.IsTransient(err) || errors.Is(err, context.Canceled)
	return rowErr, !isTemporary
}
