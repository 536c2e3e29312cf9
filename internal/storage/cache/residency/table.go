package residency

import (
	"context"
	"errors"
	"iter"
	"sync"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/parallel"
	"github.com/shardfeed/shardfeed/internal/files/cachedir"
	"github.com/shardfeed/shardfeed/internal/footprint"
	"github.com/shardfeed/shardfeed/internal/storage/columns/schema"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
	"github.com/shardfeed/shardfeed/internal/storage/mapped"
)

// Table reads a dataset whose chunks are loaded and evicted on demand. It implements all methods of mapped.Reader
// except Bytes, Rows and File. It is safe for concurrent use.
type Table struct {
	*mapped.Sparse
	state *sharedState
	close func() error
}

// Open returns a table with no open chunks. It takes ownership of head, an empty table that provides the schema. ctx
// is used for loading chunks.
func Open(ctx context.Context, cfg Config, head *mapped.Table) *Table {
	m := newManager(ctx, cfg)
	sparse := mapped.NewSparse(head, m.rows)
	m.prepare = sparse.Opened
	go m.run()
	closeAll := func() error {
		m.cancel() // sparse.Close waits for readers, which may be waiting for a chunk
		return errors.Join(sparse.Close(), m.close())
	}
	return &Table{Sparse: sparse, state: m.sharedState, close: sync.OnceValue(closeAll)}
}

// Follow implements storage.Table.Follow.
func (t *Table) Follow(order func(epoch, skip int) iter.Seq[batch.Step]) error {
	return t.state.follow(order)
}

// Chunks implements footprint.Table.
func (t *Table) Chunks() []footprint.Chunk {
	chunks := make([]footprint.Chunk, len(t.state.Chunks))
	for i, c := range t.state.Chunks {
		chunks[i] = footprint.Chunk{Dir: c.Dir, Rows: c.Rows, Bytes: t.state.estimateSize(i)}
	}
	return chunks
}

// Complete implements footprint.Table.
func (t *Table) Complete() bool { return t.state.combined.Load() != nil }

// Budget implements footprint.Table.
func (t *Table) Budget(enough int64) cachedir.Budget { return t.state.Account.Budget(enough) }

// Peers implements footprint.Table.
func (t *Table) Peers() int { return t.state.Account.Demand().Peers }

// OnShortage implements footprint.Table.
func (t *Table) OnShortage(warn func(problem string)) {
	_ = t.state.call(func(m *manager) { m.onShortage = warn }) // a closed table emits no warnings
}

// Read loads the chunks that a step needs, and reads its rows.
func (t *Table) Read(ctx context.Context, step batch.Step) (b *batch.Batch, err error) {
	if whole := t.state.combined.Load(); whole != nil {
		b, err = whole.Table.Read(ctx, step)
		if !errors.Is(err, mapped.ErrClosed) { // eviction may have closed the combined mapping
			return b, err
		}
	}
	err = t.state.withChunks(ctx, step, func() error {
		b, err = t.Sparse.Read(ctx, step)
		return err
	})
	return b, err
}

// ReadNulls is like Read, but also returns the null mask of each column.
func (t *Table) ReadNulls(ctx context.Context, step batch.Step) (b *batch.Batch, nulls []ipcfile.Null, err error) {
	err = t.state.withChunks(ctx, step, func() error {
		b, nulls, err = t.Sparse.ReadNulls(ctx, step)
		return err
	})
	return b, nulls, err
}

// Verify checks the rows if all chunks are open, and otherwise only the columns.
func (t *Table) Verify(ctx context.Context) error {
	if whole := t.state.combined.Load(); whole != nil {
		err := whole.Table.Verify(ctx)
		if t.state.combined.Load() == whole {
			return err
		}
	}
	return t.Sparse.Verify(ctx)
}

// Nulls returns the number of nulls in each column, or nil unless all chunks are open.
func (t *Table) Nulls() (nulls []int) {
	if whole := t.state.combined.Load(); whole != nil {
		return whole.Table.Nulls()
	}
	_ = t.state.call(func(m *manager) { // the result is nil if the table is closed
		if !m.allOpen() {
			return
		}
		nulls = make([]int, len(t.Fields()))
		for _, chunk := range m.open {
			for column, n := range chunk.Table.Nulls() {
				nulls[column] += n
			}
		}
	})
	return nulls
}

// Null reports whether the value at the given column and row is null, and whether it contains null elements.
func (t *Table) Null(column, row int) (null, hasNullElements bool, err error) {
	chunk, release, err := t.state.acquireRow(t.state.ctx, row)
	if err != nil {
		return false, false, err
	}
	defer release()
	return chunk.Table.Null(column, row-chunk.First)
}

// ValueFile is like mapped.Table.ValueFile. It returns "" if the row can't be loaded.
func (t *Table) ValueFile(column, row int) string {
	chunk, release, err := t.state.acquireRow(t.state.ctx, row)
	if err != nil {
		return ""
	}
	defer release()
	return chunk.Table.ValueFile(column, row-chunk.First)
}

// Lengths returns the length of each row of a variable-length column. It loads every chunk.
func (t *Table) Lengths(column string) ([]int, error) {
	index, err := schema.FindRagged(t.Fields(), column)
	if err != nil {
		return nil, err
	}
	lengths := make([]int, t.Len())
	chunks := t.state.rows.All
	err = parallel.For(t.state.ctx, len(chunks), t.state.Workers, func(ctx context.Context, i int) error {
		return t.ReadLengths(ctx, index, chunks[i].First, lengths[chunks[i].First:chunks[i].End])
	})
	if err != nil {
		return nil, err
	}
	return lengths, nil
}

// ReadLengths fills lengths with the row lengths of a variable-length column, starting at row first. It holds only
// one chunk at a time.
func (t *Table) ReadLengths(ctx context.Context, column, first int, lengths []int) error {
	for len(lengths) > 0 {
		chunk, release, err := t.state.acquireRow(ctx, first)
		if err != nil {
			return err
		}
		n := min(len(lengths), chunk.End-first)
		err = chunk.Table.ReadLengths(ctx, column, first-chunk.First, lengths[:n])
		release()
		if err != nil {
			return err
		}
		first += n
		lengths = lengths[n:]
	}
	return nil
}

// Close cancels all loads, waits for them, and closes the chunks and the cache account. It is safe to call more than
// once.
func (t *Table) Close() error { return t.close() }
