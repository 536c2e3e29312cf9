package mapped

import (
	"context"
	"errors"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage/columns/schema"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
)

// Reader reads the rows of a table. For methods without a comment, see shards.Table.
type Reader interface {
	Read(ctx context.Context, step batch.Step) (*batch.Batch, error)
	// ReadNulls is like Read, but also returns the null masks of each column.
	ReadNulls(ctx context.Context, step batch.Step) (*batch.Batch, []ipcfile.Null, error)
	Len() int
	Bytes() int64
	Rows() []int
	File(row int) string
	Fields() []batch.Field
	Columns() []schema.Column
	// Index returns the columns that were the index of a pandas DataFrame.
	Index() []string
	Paths() ipcfile.Paths
	OneLength() []string
	Nulls() []int
	// Null reports whether the given row of a column is null (null), or is non-null but contains nulls (within).
	Null(column, row int) (null, within bool, err error)
	Lengths(column string) ([]int, error)
	// ReadLengths fills lengths with the untruncated row lengths of a ragged column, starting at row index first.
	ReadLengths(ctx context.Context, column, first int, lengths []int) error
	Verify(ctx context.Context) error
	Close() error
}

// ErrClosed is returned when a Reader is used after Close.
var ErrClosed = errors.New("shards: the table is closed")
