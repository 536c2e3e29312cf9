package storage

import (
	"context"
	"errors"
	"fmt"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/files/disk"
	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/storage/ipcfile"
	"github.com/shardfeed/shardfeed/internal/storage/mapped"
	"github.com/shardfeed/shardfeed/internal/storage/upload"
)

// WriterConfig configures a Writer. The zero value is fine for most tables.
type WriterConfig struct {
	RowsPerShard int // if 0, shards have about 128 MiB
	RowsPerBatch int // the rows per record batch; if 0, record batches have about 1 MiB

	// Kinds and Classes set the Kind and Classes of columns by name (see [Column]). Plain numbers and bytes
	// require neither. Hugging Face datasets recognizes classes only in int64 columns.
	Kinds   map[string]string
	Classes map[string][]string
	// Meanings is used by the Python package; Go programs leave it nil. It contains a JSON object for
	// some columns, by name, which is stored as their Arrow metadata shardfeed:kind. That tells Python
	// how to turn the stored numbers or text back into the values that were written, such as booleans,
	// times or dicts. It is not a description for people, and doesn't set a column's Kind: Kinds does.
	// docs/reference/stored-formats.md lists the members.
	Meanings map[string]string
}

// Writer writes a table to a directory: shards part-00000.arrow, part-00001.arrow
// and so on, and an index.json with their checksums. For lists of integers it also
// stores what [Table.StoredLengths] returns. The directory appears when
// Close succeeds. A Writer is not safe for concurrent use.
type Writer struct {
	shards *mapped.Writer
	upload *upload.Attempt // nil for a local table, and after Close or Abort
	err    error           // the error returned by Close
}

// Create returns a Writer for a new table. The directory dir must be empty or not yet exist.
// Call Write to add rows, and then either Close or Abort.
//
// Until Close, the shards are kept in a hidden directory next to dir. If the process is
// killed, the next Create for the same table removes that directory.
//
// dir may also be an object storage prefix, such as s3://bucket/train. Each shard is then uploaded while the next
// is written, so the temporary directory must have space for two shards. Uploaded shards have a random token in their
// names, and Open rejects them until Close. If the process is killed, the next Writer for the prefix removes them
// when it is closed. To write from several processes, use package upload.
func Create(dir string, cfg WriterConfig) (*Writer, error) {
	if err := disk.CheckTarget(dir); err != nil {
		return nil, fmt.Errorf("shards: %w", err)
	}
	local := mapped.WriterConfig{RowsPerShard: cfg.RowsPerShard, RowsPerBatch: cfg.RowsPerBatch, Kinds: cfg.Kinds, Classes: cfg.Classes, Meanings: cfg.Meanings}
	if !upload.IsURL(dir) {
		w, err := mapped.Create(dir, local)
		if err != nil {
			return nil, err
		}
		return &Writer{shards: w}, nil
	}
	attempt, err := upload.Begin(context.Background(), dir, upload.Config{Temporary: true})
	if err != nil {
		return nil, fmt.Errorf("shards: %w", err)
	}
	local.OnShard = func(table string) error { return attempt.Add("", table, nil) }
	w, err := mapped.Create(slashpath.Join(attempt.Dir(), "table"), local)
	if err != nil {
		return nil, errors.Join(err, attempt.Close())
	}
	return &Writer{shards: w, upload: attempt}, nil
}

// Write appends rows to the table. Use [batch.Values] and [batch.Ragged] to create columns from Go slices.
// All columns must have the same number of rows, and every call must pass the same columns.
// Write does not retain their memory.
//
// If the columns are invalid, Write writes nothing and may be called again. After
// any other error the Writer is unusable.
func (w *Writer) Write(columns ...batch.Column) error { return w.shards.Write(columns, nil) }

// WriteNulls is like Write, but also marks rows as null. null has one entry per column, which is either nil or a
// mask with one element per row. A null row must be zero, or empty if the column is ragged.
func (w *Writer) WriteNulls(columns []batch.Column, null [][]bool) error {
	if len(null) != len(columns) {
		return fmt.Errorf("shards: WriteNulls got %d null masks for %d columns", len(null), len(columns))
	}
	masks := make([]ipcfile.Null, len(columns))
	for i, rows := range null {
		if rows != nil && len(rows) != columns[i].Rows {
			return fmt.Errorf("shards: column %s has %d rows, but its null mask has length %d",
				columns[i].Name, columns[i].Rows, len(rows))
		}
		masks[i].Rows = rows
	}
	return w.shards.Write(columns, masks)
}

// WriteBatch appends the rows of a batch, such as one from [batch.FromStructs]. Nulls are preserved, and padding
// samples are omitted. Columns use the batch's Kinds, unless WriterConfig.Kinds overrides them. Decoded images are
// stored as numbers. To copy rows from another table, use [Writer.Copy], which preserves more type information.
func (w *Writer) WriteBatch(b *batch.Batch) error { return w.shards.WriteBatch(b) }

// Copy appends the rows step.Samples of another table, in that order. It preserves column metadata, such as class
// names, and also nulls if the table was opened with Options.Nulls. Nulls that have a value in Options.Fill are
// replaced with that value.
//
// Copy also preserves types that only Python rows expose, such as times, exact decimals and objects, unless the
// table pads or truncates lists within them. To do so, the first call opens the table's files a second time.
func (w *Writer) Copy(ctx context.Context, from *Table, step batch.Step) error {
	if err := w.shards.RecordFormats(from.rows.Fields(), from.traits); err != nil {
		return err
	}
	if from.exact != nil {
		return from.exact.copy(ctx, w.shards, from, step)
	}
	return w.shards.CopyWith(ctx, from.rows, step, from.metadataForCopy, nil)
}

// Close writes the remaining rows and index.json, syncs all files to disk, and
// renames the directory to its final name. If another process has created that
// directory meanwhile, the error wraps fs.ErrExist. After an error no files are left.
// In object storage, objects are kept if index.json may have been written, or if the storage is unreachable.
//
// Write must be called at least once, even for an empty table, because it defines the columns.
func (w *Writer) Close() error {
	if w.err != nil {
		return w.err
	}
	w.err = w.shards.Close()
	if w.upload == nil {
		return w.err
	}
	if w.err == nil {
		if err := publish(w.upload); err != nil {
			w.err = fmt.Errorf("shards: %w", err)
		}
	}
	_ = w.Abort() // on failure, the next Writer removes the leftover files
	return w.err
}

// publish completes an upload, so that the uploaded shards can be opened as a table.
func publish(attempt *upload.Attempt) error {
	if err := attempt.Done(nil); err != nil {
		return err
	}
	parts, err := attempt.Parts()
	if err != nil {
		return err
	}
	if err := attempt.Join(parts, nil); err != nil {
		return err
	}
	return attempt.Clean()
}

// Abort removes all files of the Writer. After Close it does nothing.
func (w *Writer) Abort() error {
	err := w.shards.Abort()
	if w.upload == nil {
		return err
	}
	if failure := w.upload.Close(); failure != nil {
		err = errors.Join(err, fmt.Errorf("shards: %w", failure))
	}
	w.upload = nil
	return err
}
