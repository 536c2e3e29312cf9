package storage

import (
	"context"
	"errors"
	"io/fs"
	"os"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage/cache"
	"github.com/shardfeed/shardfeed/internal/storage/mapped"
	"github.com/shardfeed/shardfeed/internal/storage/source"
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
		err = t.findLoss(t, ctx, bad.Sample, err)
	}
	if lost, ok := errors.AsType[*cache.LostError](err); ok {
		return &LostError{Table: t, File: lost.File, First: lost.First, End: lost.End, Err: err}
	}
	return err
}

// detectLostFile wraps the read error err in a *cache.LostError if the file that contains row no longer exists, and
// otherwise returns err. Deleting a memory-mapped file causes errors only if the file must be mapped again, or is on
// a network file system.
func (t *Table) detectLostFile(ctx context.Context, row int, err error) error {
	switch t.rows.(type) {
	case *mapped.Table, *mapped.Joined, *sparseReader:
	default:
		return cache.WrapIfLost(ctx, t.rows, row, err)
	}
	name := t.File(row)
	if _, missing := os.Stat(name); !errors.Is(missing, fs.ErrNotExist) { // in doubt, err is reported
		return err
	}
	shards := mapped.NewSubtables(t.Rows())
	var witnesses []source.File
	for _, i := range source.FilesToProbe(shards.At(row), len(shards.All)) {
		witnesses = append(witnesses, source.File{Name: t.File(shards.All[i].First)})
	}
	if source.ConfirmLost(ctx, source.File{Name: name}, witnesses) != nil { // likewise
		return err
	}
	return &cache.LostError{File: name, First: shards.ForRow(row).First, End: shards.ForRow(row).End, Err: err}
}
