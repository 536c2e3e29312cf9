package input

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/cli"
	"github.com/shardfeed/shardfeed/internal/remote/redact"
	"github.com/shardfeed/shardfeed/shards"
)

// Open opens a data set as the flags say, and shows the progress. own has the options that the
// command sets itself: Columns, Nulls, Cache, Warn, Unread, and Split if
// that is set.
func (f *Flags) Open(ctx context.Context, path string, own shards.Options) (*shards.Table, error) {
	opts := f.Options
	opts.Context = ctx
	opts.Columns = own.Columns
	opts.Nulls = own.Nulls
	opts.Cache = own.Cache
	opts.Warn = own.Warn
	opts.Unread = own.Unread
	opts.Split = cmp.Or(own.Split, f.Split)
	done := cli.ShowProgress(f.cmd, &opts)
	defer done()
	return shards.Open(path, opts)
}

// ReadRows reads n rows of a table, starting at first.
func ReadRows(ctx context.Context, table *shards.Table, first, n int) (*batch.Batch, error) {
	samples := make([]int, n)
	for i := range samples {
		samples[i] = first + i
	}
	return table.Read(ctx, batch.Step{Samples: samples})
}

// RowError adds the path of a table and a row to an error about a value. It also adds the
// file with that row, unless the path or the error names it.
func RowError(table *shards.Table, path string, row int, err error) error {
	path = redact.Path(path)
	if file := table.File(row); file != path && !strings.Contains(err.Error(), file) {
		return fmt.Errorf("%s: row %d (%s): %w", path, row, file, err)
	}
	return fmt.Errorf("%s: row %d: %w", path, row, err)
}
