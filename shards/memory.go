package shards

import (
	"context"
	"errors"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/rows/traits"
	"github.com/shardfeed/shardfeed/shards/internal/cache"
	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/histogram"
	"github.com/shardfeed/shardfeed/shards/internal/mapped"
)

// OpenPart returns an in-memory table with a copy of the rows of part. It is used by package shards/records.
func OpenPart(part format.Part, opts Options) (*Table, error) {
	opts = opts.withDefaults()
	if opts.Whole || opts.retyping().Any() {
		return nil, fault.Optionf("shards: %s: Options.Whole and category columns are not supported for in-memory data; "+
			"write the rows to a file, and open that file instead", part.Name)
	}
	rows, types, err := cache.DecodeInMemory(opts.Context, part, nil, opts.reading())
	if need, ok := errors.AsType[*mapped.NeedsFloat](err); ok {
		opts.Warn(becomeFloat(need.Columns))
		rows, types, err = cache.DecodeInMemory(opts.Context, part, need.Columns, opts.reading())
	}
	if err != nil {
		return nil, err
	}
	t := &Table{
		traits:     opts.traitsOf("arrow", types, traits.Traits{}),
		unpin:      func() {},
		findLoss:   (*Table).mappedLoss,
		origin:     func() Origin { return Origin{Options: opts.describe()} },
		locate:     locatorOf(rows),
		files:      relativeFiles(0, "", nil),
		maxLength:  opts.MaxLength,
		histograms: func(context.Context) ([]histogram.Shard, error) { return nil, nil },
	}
	t.setColumnTraits(rows)
	t.setRows(rows)
	return t, nil
}
