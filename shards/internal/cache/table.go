package cache

import (
	"context"
	"errors"
	"iter"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/cachedir"
	"github.com/shardfeed/shardfeed/internal/parallel"
	"github.com/shardfeed/shardfeed/shards/internal/ipcfile"
	"github.com/shardfeed/shardfeed/shards/internal/mapped"
	"github.com/shardfeed/shardfeed/shards/internal/schema"
)

// complete reads a data set of which all chunks are decoded.
type complete struct {
	*mapped.Table
	set     *dataset
	account *cachedir.Account
}

// Categories returns the names that Options.Retype has found, by column, or nil if there are none.
func Categories(r mapped.Reader) map[string][]string {
	if d := datasetOf(r); d != nil && len(d.meta.Categories) > 0 {
		return d.meta.Categories
	}
	return nil
}

// Units implements shards.Table.Units.
func Units(r mapped.Reader) []int {
	if d := datasetOf(r); d != nil {
		return slices.Clone(d.meta.Units)
	}
	return r.Rows()
}

// datasetOf returns the data set behind a reader, or nil if it reads files in place.
func datasetOf(r mapped.Reader) *dataset {
	switch r := r.(type) {
	case complete:
		return r.set
	case *Lazy:
		return r.pieces.set
	}
	return nil
}

func (c complete) File(row int) string { return c.set.file(row) }

func (c complete) Close() error {
	defer c.account.Close()
	return c.Table.Close()
}

// Lazy is a mapped.Reader that decodes and evicts the chunks of a data set while it is read.
type Lazy struct {
	*mapped.Sparse
	pieces  *pieces
	account *cachedir.Account
	close   func() error
}

// Read loads the chunks that a step needs, and reads its rows.
func (t *Lazy) Read(ctx context.Context, step batch.Step) (b *batch.Batch, err error) {
	if whole := t.pieces.whole.Load(); whole != nil {
		if b, err = whole.Read(ctx, step); !errors.Is(err, mapped.ErrClosed) { // eviction closes it
			return b, err
		}
	}
	err = t.pieces.read(ctx, step, func() error {
		b, err = t.Sparse.Read(ctx, step)
		return err
	})
	return b, err
}

// ReadNulls implements mapped.Reader.
func (t *Lazy) ReadNulls(ctx context.Context, step batch.Step) (b *batch.Batch, nulls []ipcfile.Null, err error) {
	err = t.pieces.read(ctx, step, func() error {
		b, nulls, err = t.Sparse.ReadNulls(ctx, step)
		return err
	})
	return b, nulls, err
}

// Verify implements mapped.Reader. It checks the rows only if all are decoded.
func (t *Lazy) Verify(ctx context.Context) error {
	if whole := t.pieces.whole.Load(); whole != nil {
		if err := whole.Verify(ctx); t.pieces.whole.Load() == whole {
			return err
		}
	}
	return t.Sparse.Verify(ctx)
}

// Follow implements shards.Table.Follow.
func (t *Lazy) Follow(epoch func(epoch, skip int) iter.Seq[batch.Step]) error {
	return t.pieces.follow(epoch, t.account)
}

// Bytes implements mapped.Reader.
func (t *Lazy) Bytes() int64 { return t.pieces.set.size() }

// Rows implements mapped.Reader.
func (t *Lazy) Rows() []int { return t.pieces.set.rows() }

// File implements mapped.Reader.
func (t *Lazy) File(row int) string { return t.pieces.set.file(row) }

// Nulls implements mapped.Reader.
func (t *Lazy) Nulls() (nulls []int) {
	if whole := t.pieces.whole.Load(); whole != nil {
		return whole.Nulls()
	}
	_ = t.pieces.call(func(k *keeper) { nulls = k.nulls() }) // a closed table has none
	return nulls
}

// Null implements mapped.Reader.
func (t *Lazy) Null(column, row int) (null, within bool, err error) {
	i := t.pieces.parts.At(row)
	release, err := t.pieces.hold(t.pieces.ctx, []int{i})
	if err != nil {
		return false, false, err
	}
	defer release()
	part := &t.pieces.parts.All[i]
	return part.Table.Null(column, row-part.First)
}

// Lengths implements mapped.Reader. It decodes all chunks.
func (t *Lazy) Lengths(column string) ([]int, error) {
	index, err := schema.Ragged(t.Fields(), column)
	if err != nil {
		return nil, err
	}
	d, lengths := t.pieces.set, make([]int, t.Len())
	chunks := t.pieces.parts.All
	err = parallel.For(t.pieces.ctx, len(chunks), d.workers(), func(ctx context.Context, i int) error {
		return t.ReadLengths(ctx, index, chunks[i].First, lengths[chunks[i].First:chunks[i].End])
	})
	if err != nil {
		return nil, err
	}
	return lengths, nil
}

// Close implements mapped.Reader.
func (t *Lazy) Close() error { return t.close() }
