package convert

import (
	"context"
	"errors"
	"io/fs"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/value/coltype"
	"github.com/shardfeed/shardfeed/shards"
	"github.com/shardfeed/shardfeed/shards/typed"
)

// tableWriter writes one output table (a directory of shards) of a conversion. Another process may be writing
// the same table concurrently. In that case, the first to finish wins.
type tableWriter struct {
	*conversion
	dir    string
	exists bool // whether the other process has won

	// At most one of these is set.
	typed *typed.Writer  // preserves Arrow types; used if plan.Typed is set
	flat  *shards.Writer // writes the columns as batches have them; used otherwise
}

// copy appends the rows of a step.
func (w *tableWriter) copy(ctx context.Context, step batch.Step) (err error) {
	if w.plan.Typed {
		err = w.reader.Read(ctx, step, func(rows typed.Rows) error { return w.write(ctx, rows) })
	} else if !w.exists {
		err = w.copyFlat(ctx, step)
	}
	if errors.Is(err, fs.ErrExist) {
		w.exists = true
		return w.abort()
	}
	return err
}

// write appends typed rows, widening the column types (w.keys) if the rows require it.
func (w *tableWriter) write(ctx context.Context, rows typed.Rows) error {
	types, err := rows.Types(0, rows.Len)
	if err == nil {
		w.keys, err = coltype.WidenKeys(w.keys, types)
	}
	if err != nil || w.exists { // even if the other process has won, w.keys is needed for the progress record
		return err
	}
	keys := coltype.Fields(w.keys, false)
	if w.typed == nil {
		w.typed, err = typed.Create(w.dir, typed.Config{Keys: keys, RowsPerShard: w.shardRows, Format: w.table.Traits().CombinedFormat()})
	} else {
		w.typed, err = w.typed.Widen(ctx, keys)
	}
	if err != nil {
		return err
	}
	return w.typed.Write(rows, 0, rows.Len)
}

func (w *tableWriter) copyFlat(ctx context.Context, step batch.Step) (err error) {
	if w.flat == nil {
		if w.flat, err = shards.Create(w.dir, shards.WriterConfig{RowsPerShard: w.shardRows}); err != nil {
			return err
		}
	}
	return w.flat.Copy(ctx, w.table, step)
}

func (w *tableWriter) close() (err error) {
	switch {
	case w.exists:
	case w.typed != nil:
		err = w.typed.Close()
	default:
		err = w.flat.Close()
	}
	if errors.Is(err, fs.ErrExist) {
		return nil
	}
	return err
}

func (w *tableWriter) abort() error {
	switch {
	case w.typed != nil:
		return w.typed.Abort()
	case w.flat != nil:
		return w.flat.Abort()
	}
	return nil
}
