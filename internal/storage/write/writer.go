// Package write writes shards, and copies the rows of tables into them. Its subpackage typed chooses and stores column
// types, upload sends shards to object storage, and output divides a job into parts that can be retried.
package write

import (
	"context"
	"errors"
	"fmt"
	"maps"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/files/disk"
	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
	"github.com/shardfeed/shardfeed/internal/storage/mapped"
	"github.com/shardfeed/shardfeed/internal/storage/write/upload"
	"github.com/shardfeed/shardfeed/internal/value"
)

// WriterConfig mirrors shards.WriterConfig, which documents the fields that both have.
type WriterConfig struct {
	RowsPerShard int
	RowsPerBatch int

	Kinds   map[string]string
	Classes map[string][]string
	// Meanings is used by the Python package; Go programs leave it nil. It contains a JSON object for
	// some columns, by name, which is stored as their Arrow metadata shardfeed:kind. That tells Python
	// how to turn the stored numbers or text back into the values that were written, such as booleans,
	// times or dicts. It is not a description for people, and doesn't set a column's Kind: Kinds does.
	// docs/reference/stored-formats.md lists the members.
	Meanings map[string]string
}

// Writer implements shards.Writer.
type Writer struct {
	shards *mapped.Writer
	upload *upload.Attempt // nil for a local table, and after Close or Abort
	err    error           // the error returned by Close
}

// Create implements shards.Create.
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

// Write implements shards.Writer.Write.
func (w *Writer) Write(columns ...batch.Column) error { return w.shards.Write(columns, nil) }

// WriteNulls implements shards.Writer.WriteNulls.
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

// WriteBatch implements shards.Writer.WriteBatch.
func (w *Writer) WriteBatch(b *batch.Batch) error { return w.shards.WriteBatch(b) }

// Copy implements shards.Writer.Copy.
func (w *Writer) Copy(ctx context.Context, from *storage.Table, step batch.Step) error {
	if err := w.shards.RecordFormats(from.Reader().Fields(), from.Traits()); err != nil {
		return err
	}
	if from.Originals() != nil {
		return copyExactly(ctx, w.shards, from, step)
	}
	return w.shards.CopyWith(ctx, from.Reader(), step, metadataForCopy(from, nil), nil)
}

// Close implements shards.Writer.Close.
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

// Abort implements shards.Writer.Abort.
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

// metadataForCopy returns a function for the per-column metadata (WriterConfig.Meanings) that a copy of t needs. It adds
// the time units to exact, which describes the original types.
func metadataForCopy(t *storage.Table, exact map[string]string) func() (map[string]string, error) {
	return func() (map[string]string, error) {
		units, meanings := t.Traits().Units, map[string]string{}
		maps.Copy(meanings, exact)
		for _, c := range t.Columns() {
			canHoldTimes := c.Kind == "number" && (c.Type == batch.Int32 || c.Type == batch.Int64)
			if units[c.Name] != 0 && canHoldTimes {
				m := value.ParseMeaning(meanings[c.Name])
				m.Unit = units[c.Name]
				meanings[c.Name] = m.String()
			}
		}
		return meanings, nil
	}
}
