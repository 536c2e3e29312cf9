package shards

import (
	"context"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/shards/internal/mapped"
)

// WriterConfig configures a Writer. The zero value is fine for most tables.
type WriterConfig struct {
	RowsPerShard int // if 0, shards have about 128 MiB
	RowsPerBatch int // rows of a record batch; if 0, they have about 1 MiB

	// Kinds and Classes say what columns hold, by their names, if it isn't numbers or
	// bytes: see Column. Python's datasets finds classes in columns of type int64 only.
	Kinds   map[string]string
	Classes map[string][]string
}

// Writer writes a table to a directory: shards part-00000.arrow, part-00001.arrow
// and so on, and an index.json with their checksums. For lists of integers it also
// stores what [Table.StoredLengths] returns. The directory appears when
// Close succeeds. A Writer must not be used by several goroutines at once.
type Writer struct{ shards *mapped.Writer }

// Create returns a Writer of a new table. The directory dir must not exist, or be
// empty. It can't be a URL. The caller calls Write for the rows and then Close, or Abort.
//
// Until Close, the shards are in a hidden directory beside dir. If the process is
// killed, the next Create of the same table removes it.
func Create(dir string, cfg WriterConfig) (*Writer, error) {
	w, err := mapped.Create(dir, mapped.WriterConfig{RowsPerShard: cfg.RowsPerShard, RowsPerBatch: cfg.RowsPerBatch, Kinds: cfg.Kinds, Classes: cfg.Classes})
	if err != nil {
		return nil, err
	}
	return &Writer{w}, nil
}

// Write appends rows to the table. [batch.Values] and [batch.Ragged] make columns
// of Go slices. All columns must have the same number of rows, and every Write the
// same columns. Write doesn't keep their memory.
//
// If the columns are wrong, Write writes nothing, and may be called again. After
// any other error the Writer is unusable.
func (w *Writer) Write(columns ...batch.Column) error { return w.shards.Write(columns, nil) }

// Copy appends rows of another table: step.Samples, in that order. They keep what their
// columns hold, such as classes, and their nulls if the table was opened with
// Options.Nulls. Nulls that have a value in Options.Fill get that value.
func (w *Writer) Copy(ctx context.Context, from *Table, step batch.Step) error {
	return w.shards.Copy(ctx, from.rows, step)
}

// Close writes the remaining rows and index.json, syncs all files to disk, and
// renames the directory to its final name. If another process has created that
// directory meanwhile, the error wraps fs.ErrExist. After an error no files are left.
//
// Call Write first, even for a table without rows: it says which columns there are.
func (w *Writer) Close() error { return w.shards.Close() }

// Abort removes all files of the Writer. After Close it does nothing.
func (w *Writer) Abort() error { return w.shards.Abort() }
