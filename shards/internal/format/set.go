package format

import (
	"context"
	"slices"
	"sync/atomic"

	"github.com/shardfeed/shardfeed/internal/base/parallel"
	"github.com/shardfeed/shardfeed/internal/files/inflight"
	"github.com/shardfeed/shardfeed/shards/internal/ipcfile"
	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// Set is the files of a data set, in order, and how to read them. All have the same format.
type Set struct {
	Files []source.File
	Options
	Mode Mode

	// Shared is set if Files is only one of the [Groups]. It replaces looking at the other files.
	Shared *Shared
	// Learned is set while Format.Groups opens all files. Open fills in what the groups need as Shared.
	Learned *Shared

	partsPerFile []int // set by Concat
}

// Mode is what changes the decoded rows, besides Options. Unlike those, indexes don't store it.
type Mode struct {
	// Whole has the columns that aren't flattened. Those of Arrow and Parquet get the kind Value,
	// and objects stay JSON.
	Whole ipcfile.Whole

	// Nested, unless it is nil, is set to true if JSON has a value whose column may change with
	// Whole: an object or a null.
	Nested *atomic.Bool

	// Plan says how to read irregular JSON. It may be nil.
	Plan *Plan

	// Survey is set while package json makes a Plan. JSON values then go there, and not into rows.
	Survey any

	// Skip, unless it is nil, lets parts leave out bad rows. It is called for each, and again if the
	// part is read again. If it returns an error, reading ends with that. See [Rows.Skip].
	Skip func(*RowError) error

	// Streamed says that each row is used as soon as it is written, and that write may block for any
	// time. Read must then hold little memory, and nothing that other parts wait for. It must not scan a
	// whole file to find types, and may fail with ErrAgain only if the written rows stay the same.
	Streamed bool

	// Exact says that a streamed value is an error if it could give its column another type in a table.
	Exact bool

	// StaysJSON, unless it is nil, reports whether a member of a JSON object is a column of JSON,
	// regardless of its values. Streams use it in place of a Plan.
	StaysJSON func(column string) bool
}

// EachFile returns a function for Format.Open that calls open for each file, several at a time. open
// may return any number of parts. They must not depend on the other files of the set.
func EachFile(open func(ctx context.Context, in *File, set *Set) ([]Part, error)) func(context.Context, *Set) ([]Part, error) {
	return func(ctx context.Context, set *Set) ([]Part, error) {
		parts := make([][]Part, len(set.Files))
		err := inflight.Of(ctx).For(ctx, len(set.Files), parallel.Requests, func(ctx context.Context, i int) (err error) {
			parts[i], err = open(ctx, &File{set.Files[i]}, set)
			return err
		})
		if err != nil {
			return nil, err
		}
		return set.Concat(parts), nil
	}
}

// Concat joins the parts of each file for Format.Open, and makes each file a group. It adds the
// columns that directories such as year=2026 stand for. EachFile calls it.
func (s *Set) Concat(parts [][]Part) []Part {
	s.partsPerFile = make([]int, len(parts))
	for i := range parts {
		complete(parts[i], s.Files[i:i+1])
		s.partsPerFile[i] = len(parts[i])
	}
	s.addPartitions(parts)
	return slices.Concat(parts...)
}
