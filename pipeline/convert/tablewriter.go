package convert

import (
	"context"
	"errors"
	"io/fs"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage/write"
	"github.com/shardfeed/shardfeed/internal/storage/write/typed"
	"github.com/shardfeed/shardfeed/internal/value/coltype"
)

// tableWriter writes one output table (a directory of shards) of a conversion. Another process may be writing
// the same table concurrently. In that case, the first to finish wins, and the other gets fs.ErrExist.
type tableWriter struct {
	c        *conversion
	dir      string
	lostRace bool // whether the other process has won

	// The first rows create one of these writers. Until then, both are nil.
	typed   *typed.Writer // preserves Arrow types; used if identity.Typed is set
	untyped *write.Writer // writes the columns as batches have them; used otherwise
}

// copyRows copies the source rows listed in step to the output table.
//
// If another process finishes the same table first, w discards its output and stops writing. A conversion that
// preserves Arrow types keeps reading even then, because it still has to infer and save the column types.
func (w *tableWriter) copyRows(ctx context.Context, step batch.Step) (err error) {
	if w.c.identity.Typed {
		err = w.c.reader.Read(ctx, step, func(rows typed.Rows) error { return w.writeTyped(ctx, rows) })
	} else if !w.lostRace {
		err = w.copyUntyped(ctx, step)
	}
	if errors.Is(err, fs.ErrExist) {
		w.lostRace = true
		return w.abort()
	}
	return err
}

// storesTensors says whether equally long lists of numbers get a fixed-size type. It must be the same when
// the rows are written, and when output.Fit later rewrites them with wider types.
const storesTensors = false

// writeTyped appends rows to the output, preserving their Arrow types. It widens the column types if necessary, as
// when a JSON column that had only integers so far contains a float.
func (w *tableWriter) writeTyped(ctx context.Context, rows typed.Rows) error {
	types, err := rows.Types(0, rows.Len)
	if err != nil {
		return err
	}
	if w.c.columnTypes, err = coltype.WidenKeys(w.c.columnTypes, types); err != nil {
		return err
	}
	if w.lostRace {
		return nil
	}
	fields := coltype.Fields(w.c.columnTypes, storesTensors)
	// Create the writer for the first rows. Afterwards, update it in case the column types have widened.
	if w.typed == nil {
		format := w.c.table.Traits().CombinedFormat()
		w.typed, err = typed.Create(w.dir, typed.Config{Keys: fields, RowsPerShard: w.c.layout.shardRows, Format: format})
	} else {
		w.typed, err = w.typed.Widen(ctx, fields)
	}
	if err != nil {
		return err
	}
	return w.typed.Write(rows, 0, rows.Len)
}

// copyUntyped copies the source rows listed in step to the output without preserving their original Arrow types. It
// creates the shard writer on first use.
func (w *tableWriter) copyUntyped(ctx context.Context, step batch.Step) (err error) {
	if w.untyped == nil {
		if w.untyped, err = write.Create(w.dir, write.WriterConfig{RowsPerShard: w.c.layout.shardRows}); err != nil {
			return err
		}
	}
	return w.untyped.Copy(ctx, w.c.table, step)
}

// close finalizes the output table. copyRows must have been called at least once. It is not an error if another process
// has finished the same table first.
func (w *tableWriter) close() (err error) {
	switch {
	case w.lostRace: // copy has already aborted the writer
	case w.typed != nil:
		err = w.typed.Close()
	default:
		err = w.untyped.Close()
	}
	if errors.Is(err, fs.ErrExist) {
		return nil
	}
	return err
}

// abort discards what has been written.
func (w *tableWriter) abort() error {
	switch {
	case w.typed != nil:
		return w.typed.Abort()
	case w.untyped != nil:
		return w.untyped.Abort()
	}
	return nil
}
