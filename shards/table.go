package shards

import (
	"context"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/mirror"
	"github.com/shardfeed/shardfeed/internal/handle"
	"github.com/shardfeed/shardfeed/internal/storage"
)

// ErrUnsupported is wrapped by errors about valid Arrow files that this package
// can't read: nulls, and columns of other types.
var ErrUnsupported = storage.ErrUnsupported

// Column describes a column of a table. It adds the logical type to batch.Field, in which
// text, images and booleans all have the type uint8.
type Column struct {
	batch.Field
	// Kind is "number", "bool", "string", "binary", "image" for image files, or "json"
	// for values that no other kind can represent, such as lists of text.
	Kind string
	// Classes lists the class names, if the column contains class indices.
	Classes []string
}

// Table provides random access to the rows of a dataset in one or more shards. It is safe for concurrent use.
//
//lint:ignore U1000 only package handle uses the field, through its promoted method
type Table struct{ tableHandle }

// tableHandle gives the embedded field an unexported name.
type tableHandle = handle.TableSlot

func (t *Table) storage() *storage.Table { return handle.MustTable[*storage.Table](t) }

// Open opens a dataset for random access. path is a file, a directory, a glob pattern such as train/*.parquet,
// a URL such as s3://bucket/train/ or hf://datasets/user/name, or an index written by [WriteIndex].
// The caller must close the Table.
//
// Local Arrow files are memory-mapped in place. Most other data is decoded once, on all cores, into shards in
// Options.Cache, which later calls and other processes reuse. If the row counts are known in advance, as in
// Parquet files, Open returns immediately and Read decodes data on demand.
//
// # Arrow files
//
// In a directory, Open reads the files that end in .arrow, sorted by name. They must have the same columns.
// If a local or remote directory has an index.json, only the shards listed there are read, and they must match it.
// Skipped files are reported to Options.Warn. For a directory written by Dataset.save_to_disk of Hugging Face
// datasets, Open maps the files listed in state.json, in that order.
//
// Open does not read the rows of Arrow files unless Options.Checksums is set. It does read the lengths of nested
// lists, which must all be equal. Shards written by convert or shardfeed.write may have columns that cannot be read
// in place, such as decimals and lists of text. Only those columns are decoded, and only if they are selected.
//
// # Token files and mounted buckets
//
// Local, uncompressed token files are also memory-mapped in place, unless Options.Documents or CopyFiles is set.
// On an rclone or gcsfuse mount, token, Arrow and tar files are copied to the cache on demand, provided that the
// cache is large enough for all of them.
//
// # Remote data
//
// Remote data is fetched one file at a time, with these exceptions:
//
//   - Parquet is fetched by row group, with only the selected columns.
//   - Uncompressed .npy files in C order, and token files without Options.Documents, are fetched in slices
//     of 32 to 64 MiB.
//   - The files of a media directory are fetched in groups of 128 MiB.
func Open(path string, opts Options) (*Table, error) {
	table, err := storage.Open(path, mirror.To[storage.Options](opts))
	if err != nil {
		return nil, err
	}
	return handle.WithTable(new(Table), table), nil
}

// Read returns a batch with the rows step.Samples, in that order. The caller
// releases it. Pass Read to loader.New to read many steps.
//
// If a row can't be read, the error is a *batch.SampleError: the row doesn't exist,
// or its file was truncated, changed or removed after Open. If the file is lost, the error is
// a *[LostError].
func (t *Table) Read(ctx context.Context, step batch.Step) (*batch.Batch, error) {
	return t.storage().Read(ctx, step)
}

// Len returns the number of rows.
func (t *Table) Len() int { return t.storage().Len() }

// Bytes returns the approximate size of all rows, including columns that are not read.
func (t *Table) Bytes() (n int64) { return t.storage().Bytes() }

// Rows returns the number of rows of each shard.
func (t *Table) Rows() []int { return t.storage().Rows() }

// Units returns the number of rows in each piece of the table that can be fetched independently, for use with
// sampler.Streaming. Unlike Rows, it merges the shards of a large tar, CSV or JSON file, and splits a large array
// into slices.
func (t *Table) Units() []int { return t.storage().Units() }

// Remote reports whether the files have to be downloaded.
func (t *Table) Remote() bool { return t.storage().Remote() }

// File returns the name of the file that contains a row, for error messages. It returns "" if the row does not exist.
func (t *Table) File(row int) string { return t.storage().File(row) }

// Fields returns the columns of batches. The caller must not change them.
func (t *Table) Fields() []batch.Field { return t.storage().Fields() }

// Columns describes the columns of batches. The caller must not change them.
func (t *Table) Columns() []Column { return mirror.To[[]Column](t.storage().Columns()) }

// Categories returns the category names of each categorical column, indexed by code. Columns within a matrix are
// included. The caller must not modify the result.
func (t *Table) Categories() map[string][]string { return t.storage().Categories() }

// Nulls returns the number of nulls in each column, if Options.Nulls is set. It returns
// nil if some rows aren't decoded yet.
func (t *Table) Nulls() []int { return t.storage().Nulls() }

// Null reports whether a column is null in a row, if Options.Nulls is set or the column has
// a value in Options.Fill.
func (t *Table) Null(column, row int) bool { return t.storage().Null(column, row) }

// Lengths returns the length of each row in a ragged column, such as the number
// of tokens. It doesn't read the values.
func (t *Table) Lengths(column string) ([]int, error) { return t.storage().Lengths(column) }

// Version returns a hash of the files' absolute names, sizes and versions, and of the options
// that determine the rows. It is the same in all processes on a machine, so it can serve as a cache key for
// results computed from the rows. It may change even if the rows do not.
func (t *Table) Version() string { return t.storage().Version() }

// Verify compares all shards with the checksums in index.json. It returns an error
// for the first corrupt shard. It skips shards that are not listed in an index.json.
//
// Verify can run concurrently with the training loop, and cancel it on failure:
//
//	go func() {
//		if err := table.Verify(ctx); err != nil {
//			cancel(err) // from context.WithCancelCause
//		}
//	}()
func (t *Table) Verify(ctx context.Context) error { return t.storage().Verify(ctx) }

// Close waits for running calls to Read and closes the shards. It is safe to call Close more than once.
func (t *Table) Close() error { return t.storage().Close() }
