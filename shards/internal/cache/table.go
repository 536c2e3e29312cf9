package cache

import (
	"context"
	"errors"
	"iter"
	"sync"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/shards/internal/ipcfile"
	"github.com/shardfeed/shardfeed/shards/internal/mapped"
	"github.com/shardfeed/shardfeed/shards/internal/schema"
)

// complete reads a data set of which all parts are decoded.
type complete struct {
	*mapped.Table
	set *dataset
}

// Categories returns the names that Options.Retype has found, by column.
func Categories(r mapped.Reader) map[string][]string {
	switch r := r.(type) {
	case complete:
		return r.set.about.Categories
	case *Lazy:
		return r.pieces.set.about.Categories
	}
	return nil
}

func (c complete) File(row int) string { return c.set.file(row) }

// Lazy is a mapped.Reader that decodes the parts of a data set while it is read.
type Lazy struct {
	*mapped.Sparse
	pieces  *pieces
	closing sync.Mutex
}

// Read loads the parts that a step needs, and reads its rows.
func (t *Lazy) Read(ctx context.Context, step batch.Step) (*batch.Batch, error) {
	if whole := t.pieces.whole.Load(); whole != nil {
		return whole.Read(ctx, step)
	}
	release, err := t.pieces.acquire(ctx, step)
	if err != nil {
		return nil, err
	}
	defer release()
	return t.Sparse.Read(ctx, step)
}

// ReadNulls implements mapped.Reader.
func (t *Lazy) ReadNulls(ctx context.Context, step batch.Step) (*batch.Batch, []ipcfile.Null, error) {
	release, err := t.pieces.acquire(ctx, step)
	if err != nil {
		return nil, nil, err
	}
	defer release()
	return t.Sparse.ReadNulls(ctx, step)
}

// Follow implements shards.Table.Follow.
func (t *Lazy) Follow(epoch func(epoch, skip int) iter.Seq[batch.Step]) error {
	return t.pieces.follow(epoch)
}

// Bytes implements mapped.Reader.
func (t *Lazy) Bytes() int64 { return t.pieces.set.size() }

// Rows implements mapped.Reader.
func (t *Lazy) Rows() []int { return t.pieces.set.rows() }

// File implements mapped.Reader.
func (t *Lazy) File(row int) string { return t.pieces.set.file(row) }

// Nulls implements mapped.Reader.
func (t *Lazy) Nulls() []int { return t.pieces.nulls(len(t.Fields())) }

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

// Lengths implements mapped.Reader. It decodes all parts.
func (t *Lazy) Lengths(column string) ([]int, error) {
	if _, err := schema.Ragged(t.Fields(), column); err != nil {
		return nil, err
	}
	lengths := make([]int, 0, t.Len())
	err := t.pieces.each(func(part *mapped.Table) error {
		more, err := part.Lengths(column)
		lengths = append(lengths, more...)
		return err
	})
	return lengths, err
}

// Close implements mapped.Reader.
func (t *Lazy) Close() error {
	t.closing.Lock()
	defer t.closing.Unlock()
	t.pieces.cancel() // calls of Read may wait for a piece
	return errors.Join(t.Sparse.Close(), t.pieces.close())
}
