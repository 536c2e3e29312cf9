package shards

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/remote/redact"
	"github.com/shardfeed/shardfeed/internal/value"
)

// nestedFillKeys returns the keys of Fill and FillText that name a field within a whole value.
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

// checkNestedFill warns of misspelled nested fill keys. It streams the first rows, because reading them
// from the table could download a whole shard.
func (t *Table) checkNestedFill(path string, opts Options) {
	if t.nestedFillKeys(opts) == nil || isPipe(path) {
		return
	}
	whole := t.wholeOptions(opts)
	whole.Types, whole.Categories = nil, nil // a stream can't infer categories
	stream, err := OpenStream(path, whole)
	if err != nil { // not every table can be streamed
		return
	}
	defer stream.Close()
	if stream.head != nil {
		stream.head.warnOfUnknownFields(path, opts)
	}
}

// warnOfUnknownFields warns of the nested fill keys that match no field in t, the head of a stream.
func (t *Table) warnOfUnknownFields(path string, opts Options) {
	keys := t.nestedFillKeys(opts)
	if keys == nil {
		return
	}
	step := batch.Step{Samples: make([]int, t.Len())}
	for i := range step.Samples {
		step.Samples[i] = i
	}
	rows, err := t.Read(opts.Context, step)
	if err != nil { // the program gets this error when it reads the rows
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
