package storage

import (
	"cmp"
	"context"
	"errors"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/rows/traits"
	"github.com/shardfeed/shardfeed/internal/storage/cache"
	"github.com/shardfeed/shardfeed/internal/storage/columns/histogram"
	"github.com/shardfeed/shardfeed/internal/storage/discover"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/mapped"
)

// OpenPart returns an in-memory table with a copy of the rows of part. It is used by package shards/records.
func OpenPart(part format.Part, opts Options) (*Table, error) {
	opts = opts.WithDefaults()
	if opts.Whole || opts.retypeOptions().Any() {
		return nil, fault.Optionf("shards: %s: Options.Whole and category columns are not supported for in-memory data; "+
			"write the rows to a file, and open that file instead", part.Name)
	}
	if err := cmp.Or(opts.checkHashTypes(), opts.checkTimeTypes()); err != nil {
		return nil, err
	}
	hashes, _ := opts.splitTypes()
	part = opts.timeUnits().Part(hashes.Part(part))
	rows, types, err := cache.DecodeInMemory(opts.Context, part, nil, opts.readOptions())
	if needsFloat, ok := errors.AsType[*mapped.NeedsFloat](err); ok {
		opts.Warn(floatConversionWarning(needsFloat.Columns))
		rows, types, err = cache.DecodeInMemory(opts.Context, part, needsFloat.Columns, opts.readOptions())
	}
	if err != nil {
		return nil, err
	}
	t := &Table{
		traits:         opts.buildTraits("arrow", types, traits.Traits{}),
		unpin:          func() {},
		findLoss:       cache.WrapIfLost,
		origin:         func() Origin { return Origin{Options: opts.describe()} },
		locate:         cache.NewLocator(rows),
		files:          new(discover.Found).FileSizes(),
		maxLength:      opts.MaxLength,
		loadHistograms: func(context.Context) ([]histogram.Shard, error) { return nil, nil },
	}
	t.setColumnTraits(rows)
	t.setRows(rows)
	return t, nil
}
