package cache

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/rows/partial"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
	"github.com/shardfeed/shardfeed/internal/storage/mapped"
)

// sparseReader reads a local dataset in which shard files are missing. Rows keep the indices that they have in the
// complete dataset.
type sparseReader struct {
	mapped.Reader // reads the shards that still exist

	names     []string // the file name of each shard, including missing shards
	rowCounts []int
	shards    *mapped.Subtables
	firstRows []int // the index in Reader of each shard's first row, or -1 if the shard is missing
}

// WithLostShards returns a reader for the shard files in names. present reads the shards that exist, and lost maps
// the name of each missing shard to its row count.
func WithLostShards(present mapped.Reader, names []string, lost map[string]int) mapped.Reader {
	g := &sparseReader{Reader: present, names: names}
	sizes, first := present.Rows(), 0
	for _, name := range names {
		if rows, ok := lost[name]; ok {
			g.rowCounts = append(g.rowCounts, rows)
			g.firstRows = append(g.firstRows, -1)
			continue
		}
		g.rowCounts = append(g.rowCounts, sizes[0])
		g.firstRows = append(g.firstRows, first)
		first += sizes[0]
		sizes = sizes[1:]
	}
	g.shards = mapped.NewSubtables(g.rowCounts)
	return g
}

// innerRow converts a row index in the complete dataset to an index in g.Reader. It returns an error if the row is
// out of range or its shard is missing.
func (g *sparseReader) innerRow(row int) (int, error) {
	if row < 0 || row >= g.Len() {
		return 0, &batch.SampleError{Sample: row, Err: fmt.Errorf("sample index is out of range: the dataset has %d rows", g.Len())}
	}
	i := g.shards.At(row)
	shard := g.shards.All[i]
	if g.firstRows[i] < 0 {
		err := fmt.Errorf("shards: %s: %w", g.names[i], fs.ErrNotExist)
		return 0, &LostError{File: g.names[i], First: shard.First, End: shard.End, Err: err}
	}
	return g.firstRows[i] + row - shard.First, nil
}

// readRemapped converts the sample indices of step to indices in g.Reader, and calls read. It then restores the
// original indices in the resulting batch or error.
func (g *sparseReader) readRemapped(step batch.Step, read func(batch.Step) (*batch.Batch, error)) (_ *batch.Batch, err error) {
	inner := step
	inner.Samples = make([]int, len(step.Samples))
	for k, row := range step.Samples {
		if inner.Samples[k], err = g.innerRow(row); err != nil {
			return nil, err
		}
	}
	b, err := read(inner)
	if err != nil {
		return nil, partial.Map[batch.SampleError](err, inner.Samples, step.Samples, func(err error) error {
			if bad, ok := errors.AsType[*batch.SampleError](err); ok {
				if k := slices.Index(inner.Samples, bad.Sample); k >= 0 {
					return &batch.SampleError{Sample: step.Samples[k], Err: bad.Err}
				}
			}
			return err
		})
	}
	b.Step = step
	return b, nil
}

// Read implements mapped.Reader.
func (g *sparseReader) Read(ctx context.Context, step batch.Step) (*batch.Batch, error) {
	return g.readRemapped(step, func(step batch.Step) (*batch.Batch, error) { return g.Reader.Read(ctx, step) })
}

// ReadNulls implements mapped.Reader.
func (g *sparseReader) ReadNulls(ctx context.Context, step batch.Step) (b *batch.Batch, nulls []ipcfile.Null, err error) {
	b, err = g.readRemapped(step, func(step batch.Step) (b *batch.Batch, err error) {
		b, nulls, err = g.Reader.ReadNulls(ctx, step)
		return b, err
	})
	return b, nulls, err
}

// Len implements mapped.Reader.
func (g *sparseReader) Len() int { return g.shards.Len() }

// Rows implements mapped.Reader.
func (g *sparseReader) Rows() []int { return append([]int(nil), g.rowCounts...) }

// File implements mapped.Reader.
func (g *sparseReader) File(row int) string {
	if row < 0 || row >= g.Len() {
		return ""
	}
	return g.names[g.shards.At(row)]
}

// Null implements mapped.Reader.
func (g *sparseReader) Null(column, row int) (null, within bool, err error) {
	if row, err = g.innerRow(row); err != nil {
		return false, false, err
	}
	return g.Reader.Null(column, row)
}

// Lengths implements mapped.Reader. It fails if rows are lost.
func (g *sparseReader) Lengths(column string) ([]int, error) {
	if err := g.checkRange(0, g.Len()); err != nil {
		return nil, err
	}
	return g.Reader.Lengths(column)
}

// ReadLengths implements mapped.Reader.
func (g *sparseReader) ReadLengths(ctx context.Context, column, first int, lengths []int) error {
	if err := g.checkRange(first, first+len(lengths)); err != nil || len(lengths) == 0 {
		return err
	}
	first, _ = g.innerRow(first) // already validated by checkRange
	return g.Reader.ReadLengths(ctx, column, first, lengths)
}

// Verify implements mapped.Reader. It fails if rows are lost.
func (g *sparseReader) Verify(ctx context.Context) error {
	if err := g.checkRange(0, g.Len()); err != nil {
		return err
	}
	return g.Reader.Verify(ctx)
}

// checkRange returns an error if any row in [first, end) is out of range or belongs to a missing shard.
func (g *sparseReader) checkRange(first, end int) error {
	for row := first; row < end; row = g.shards.ForRow(row).End {
		if _, err := g.innerRow(row); err != nil {
			return err
		}
	}
	return nil
}

// PresentShards returns the reader that was passed to WithLostShards, or else r itself.
func PresentShards(r mapped.Reader) mapped.Reader {
	if g, ok := r.(*sparseReader); ok {
		return g.Reader
	}
	return r
}
