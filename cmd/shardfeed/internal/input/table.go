package input

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/cli"
	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/remote/redact"
	"github.com/shardfeed/shardfeed/internal/storage"
)

// Open opens the dataset at path with the options from the flags, and shows progress while doing so. Columns, Nulls,
// Cache, Warn and Unread are taken from overrides, as is Split if it is not empty.
func (f *Flags) Open(ctx context.Context, path string, overrides storage.Options) (*storage.Table, error) {
	opts := f.Options
	opts.Context = ctx
	opts.Columns = overrides.Columns
	opts.Nulls = overrides.Nulls
	opts.Cache = overrides.Cache
	opts.Warn = overrides.Warn
	opts.Unread = overrides.Unread
	opts.Split = cmp.Or(overrides.Split, f.Split)
	done := cli.ShowProgress(f.cmd, &opts)
	defer done()
	return storage.Open(path, opts)
}

// ReadRows reads n rows of a table, starting at first.
func ReadRows(ctx context.Context, table *storage.Table, first, n int) (*batch.Batch, error) {
	samples := make([]int, n)
	for i := range samples {
		samples[i] = first + i
	}
	return table.Read(ctx, batch.Step{Samples: samples})
}

// RowError annotates err with the dataset path and the row number. It also adds the name of the file containing the
// row, unless that equals path or already appears in err.
func RowError(table *storage.Table, path string, row int, err error) error {
	path = redact.Path(path)
	if file := table.File(row); file != path && !strings.Contains(err.Error(), file) {
		return fmt.Errorf("%s: row %d (%s): %w", path, row, file, err)
	}
	return fmt.Errorf("%s: row %d: %w", path, row, err)
}

// Splits returns the sorted split names of the dataset at path if err indicates that a split must be selected.
// Otherwise it returns nil.
func (f *Flags) Splits(path string, err error) []string {
	if found, ok := errors.AsType[*storage.SplitError](err); ok {
		return slices.Sorted(maps.Keys(found.Splits))
	}
	if f.Split != "" || fault.KindOf(err) != fault.BadOption {
		return nil
	}
	// The error for a DatasetDict saved by Hugging Face datasets is not a SplitError.
	var dict struct{ Splits []string }
	text, err := os.ReadFile(filepath.Join(path, "dataset_dict.json")) // without the names, the caller reports its own error
	if err != nil || json.Unmarshal(text, &dict) != nil {
		return nil
	}
	return slices.Sorted(slices.Values(dict.Splits))
}
