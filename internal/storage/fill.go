package storage

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/files/disk"
	"github.com/shardfeed/shardfeed/internal/remote/redact"
	"github.com/shardfeed/shardfeed/internal/value"
)

// nestedFillKeys returns the keys of opts.Fill and opts.FillText that refer to a nested field, such as "meta.score".
// It returns nil unless opts.Whole is set.
func (t *Table) nestedFillKeys(opts Options) (keys []string) {
	if !opts.Whole {
		return nil
	}
	for _, key := range slices.Concat(slices.Sorted(maps.Keys(opts.Fill)), slices.Sorted(maps.Keys(opts.FillText))) {
		if slices.ContainsFunc(t.columns, func(c Column) bool { return strings.HasPrefix(key, c.Name+".") }) {
			keys = append(keys, key)
		}
	}
	return keys
}

// checkNestedFill warns about keys of opts.Fill and opts.FillText that look like misspelled nested fields. It checks
// the first rows through a stream, because reading them from the table could download an entire shard.
func (t *Table) checkNestedFill(path string, opts Options) {
	if t.nestedFillKeys(opts) == nil || disk.IsPipe(path) {
		return
	}
	whole := t.wholeOptions(opts)
	whole.Types, whole.Categories = nil, nil // a stream can't infer categories
	stream, err := OpenStream(path, whole)
	if err != nil { // not every table can be streamed
		fault.WarnIfUnchecked(opts.Warn, "the keys of Options.Fill", err)
		return
	}
	defer stream.Close()
	if stream.head != nil {
		stream.head.warnUnknownFillKeys(path, opts)
	}
}

// warnUnknownFillKeys warns about each nested field that opts.Fill or opts.FillText refers to, but that does not
// exist in t. The table t holds the first rows of a stream.
func (t *Table) warnUnknownFillKeys(path string, opts Options) {
	keys := t.nestedFillKeys(opts)
	if keys == nil {
		return
	}
	step := batch.Step{Samples: make([]int, t.Len())}
	for i := range step.Samples {
		step.Samples[i] = i
	}
	rows, err := t.Read(opts.Context, step)
	if err != nil { // the program is told about bad rows when it reads them
		fault.WarnIfUnchecked(opts.Warn, "the keys of Options.Fill", err)
		return
	}
	defer rows.Release()
	fields := value.FieldNames{}
	for i, c := range t.columns {
		values := rows.Layout.At(rows.Slab, i)
		for row := range values.Rows {
			fields.Add(values.Row(row).Data, c.Name)
		}
	}
	for _, key := range keys {
		if fields.Lacks(key) {
			opts.Warn(fmt.Sprintf("%s: Options.Fill has a value for %q, but the first %d rows have no such field; check its spelling",
				redact.Path(path), key, t.Len()))
		}
	}
}
