package mapped

import (
	"context"
	"errors"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/shards/internal/ipcfile"
	"github.com/shardfeed/shardfeed/shards/internal/schema"
)

// Reader reads the rows of a table. Methods without a comment are those of shards.Table.
type Reader interface {
	Read(ctx context.Context, step batch.Step) (*batch.Batch, error)
	// ReadNulls is like Read, and also says for each column which rows are null.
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
	// Null reports whether a column is null in a row, or only some values in the row are.
	Null(column, row int) (null, within bool, err error)
	Lengths(column string) ([]int, error)
	// ReadLengths fills lengths with those of a ragged column as stored, from the row first on.
	ReadLengths(ctx context.Context, column, first int, lengths []int) error
	Verify(ctx context.Context) error
	Close() error
}

// ErrClosed is the error of a Reader after Close.
var ErrClosed = errors.New("shards: the table is closed")
