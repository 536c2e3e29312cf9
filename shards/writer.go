package shards

import (
	"context"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/mirror"
	"github.com/shardfeed/shardfeed/internal/storage/write"
)

// WriterConfig configures a Writer. The zero value is fine for most tables.
type WriterConfig struct {
	RowsPerShard int // if 0, shards have about 128 MiB
	RowsPerBatch int // the rows per record batch; if 0, record batches have about 1 MiB

	// Kinds and Classes set the Kind and Classes of columns by name (see [Column]). Plain numbers and bytes
	// require neither. Hugging Face datasets recognizes classes only in int64 columns.
	Kinds   map[string]string
	Classes map[string][]string
}

// Writer writes a table to a directory: shards part-00000.arrow, part-00001.arrow
// and so on, and an index.json with their checksums. For lists of integers it also
// stores the lengths, which packing needs. The directory appears when
// Close succeeds. A Writer is not safe for concurrent use.
type Writer struct{ writer *write.Writer }

// Create returns a Writer for a new table. The directory dir must be empty or not yet exist.
// Call Write to add rows, and then either Close or Abort.
//
// Until Close, the shards are kept in a hidden directory next to dir. If the process is
// killed, the next Create for the same table removes that directory.
//
// dir may also be an object storage prefix, such as s3://bucket/train. Each shard is then uploaded while the next
// is written, so the temporary directory must have space for two shards. Uploaded shards have a random token in their
// names, and Open rejects them until Close. If the process is killed, the next Writer for the prefix removes them
// when it is closed. To write from several processes, use package convert.
func Create(dir string, cfg WriterConfig) (*Writer, error) {
	writer, err := write.Create(dir, mirror.To[write.WriterConfig](cfg))
	if err != nil {
		return nil, err
	}
	return &Writer{writer}, nil
}

// Write appends rows to the table. Use [batch.Values] and [batch.Ragged] to create columns from Go slices.
// All columns must have the same number of rows, and every call must pass the same columns.
// Write does not retain their memory.
//
// If the columns are invalid, Write writes nothing and may be called again. After
// any other error the Writer is unusable.
func (w *Writer) Write(columns ...batch.Column) error { return w.writer.Write(columns...) }

// WriteNulls is like Write, but also marks rows as null. null has one entry per column, which is either nil or a
// mask with one element per row. A null row must be zero, or empty if the column is ragged.
func (w *Writer) WriteNulls(columns []batch.Column, null [][]bool) error {
	return w.writer.WriteNulls(columns, null)
}

// WriteBatch appends the rows of a batch, such as one from [batch.FromStructs]. Nulls are preserved, and padding
// samples are omitted. Columns use the batch's Kinds, unless WriterConfig.Kinds overrides them. Decoded images are
// stored as numbers. To copy rows from another table, use [Writer.Copy], which preserves more type information.
func (w *Writer) WriteBatch(b *batch.Batch) error { return w.writer.WriteBatch(b) }

// Copy appends the rows step.Samples of another table, in that order. It preserves column metadata, such as class
// names, and also nulls if the table was opened with Options.Nulls. Nulls that have a value in Options.Fill are
// replaced with that value.
//
// Copy also preserves types that only Python rows expose, such as times, exact decimals and objects, unless the
// table pads or truncates lists within them. To do so, the first call opens the table's files a second time.
func (w *Writer) Copy(ctx context.Context, from *Table, step batch.Step) error {
	return w.writer.Copy(ctx, from.storage(), step)
}

// Close writes the remaining rows and index.json, syncs all files to disk, and
// renames the directory to its final name. If another process has created that
// directory meanwhile, the error wraps fs.ErrExist. After an error no files are left.
// In object storage, objects are kept if index.json may have been written, or if the storage is unreachable.
//
// Write must be called at least once, even for an empty table, because it defines the columns.
func (w *Writer) Close() error { return w.writer.Close() }

// Abort removes all files of the Writer. After Close it does nothing.
func (w *Writer) Abort() error { return w.writer.Abort() }

// Join combines several tables into one. The tables must have been written by a [Writer], possibly in different
// processes. Join moves their shards to the directory dir, which must be on the same file system, and writes
// index.json there. The caller is responsible for removing the original directories afterwards.
//
// If Join is interrupted, call it again. Several processes may do so at the same time. If Join would overwrite
// unrelated files, it moves nothing and returns an error that wraps fs.ErrExist.
func Join(dir string, tables ...string) error { return write.Join(dir, tables...) }
