package storage

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage/cache"
)

// Locate returns the file that contains a row, and the zero-based position of the row in that file. Skipped bad rows
// count toward the position. In a directory of images or other media, each row has its own file, so the position is 0.
//
// If a file may contain bad rows, the first call for that file reads it again to find them.
func (t *Table) Locate(row int) (file string, rowThere int, err error) {
	if t.locate == nil {
		return "", 0, fmt.Errorf("shards: Table.Locate is not supported for the rows of a stream; use Stream.Locate")
	}
	if row < 0 || row >= t.Len() {
		return "", 0, fmt.Errorf("shards: row %d is out of range: the dataset has %d rows", row, t.Len())
	}
	if file, rowThere, err = t.locate(row); err != nil {
		return "", 0, fmt.Errorf("shards: failed to find the file containing row %d: %w", row, err)
	}
	return file, rowThere, nil
}

// Locate is like [Table.Locate] for a row in one of [Stream.Files], numbered as in a [Span]. A Scanner of
// the stream must already have read past the row.
func (s *Stream) Locate(name string, row int) (file string, rowThere int) {
	return s.inner.Locate(name, row)
}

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

// ValueFile returns the name of the media file that a column contains in the given row, for error messages.
// It returns "" unless the table is a media directory that is read in place. See also [Table.File].
func (t *Table) ValueFile(column string, row int) string {
	i := slices.IndexFunc(t.columns, func(c Column) bool { return c.Name == column })
	if i < 0 || row < 0 || row >= t.Len() {
		return ""
	}
	return cache.ValueFile(t.rows, i, row)
}
