package storage

import (
	"context"
	"errors"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage/cache"
)

// LostError is returned for rows whose file no longer exists. See shards.LostError.
type LostError struct {
	Table *Table
	File  string
	// The rows from First to End-1 are lost. This range includes the rows of small
	// files that are decoded together with File.
	First, End int
	Err        error
}

// Error returns the text of Err, which names the file.
func (e *LostError) Error() string { return e.Err.Error() }

// Unwrap returns Err.
func (e *LostError) Unwrap() error { return e.Err }

// wrapLostError wraps the read error err in a *LostError if it was caused by a missing file. It returns other errors
// unchanged.
func (t *Table) wrapLostError(ctx context.Context, err error) error {
	if err == nil {
		return nil
	}
	if bad, ok := errors.AsType[*batch.SampleError](err); ok && bad.Sample >= 0 && bad.Sample < t.Len() {
		err = t.findLoss(ctx, t.rows, bad.Sample, err)
	}
	if lost, ok := errors.AsType[*cache.LostError](err); ok {
		return &LostError{Table: t, File: lost.File, First: lost.First, End: lost.End, Err: err}
	}
	return err
}
