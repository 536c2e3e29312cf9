package storage

import (
	"context"
	"maps"
	"math"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/rows/traits"
	"github.com/shardfeed/shardfeed/internal/storage/columns/histogram"
	"github.com/shardfeed/shardfeed/internal/storage/columns/schema"
	"github.com/shardfeed/shardfeed/internal/value"
)

// This file finds the lists that have a fixed length, such as embeddings and vectors of classes. JSON and most Parquet
// files store them like sequences of tokens, but Options.MaxLength must not truncate them.

// fixedListRows is the number of rows at the start of the first file that decide which lists have a fixed length.
const fixedListRows = 256

// findFixedLists sets Traits.FixedLists, and exempts those lists from truncation. It must run before t is shared.
func (t *Table) findFixedLists(opts Options) error {
	if opts.MaxLength == 0 && opts.PadMultiple == 0 {
		return nil
	}
	lists, err := t.measureFirstLists(opts.Context, opts.MaxLength > 0 && opts.Whole, opts.sequenceColumns())
	if fault.IsStorageFailure(err) || opts.Context.Err() != nil {
		return err
	} else if err != nil {
		return nil // the rows are corrupt or lost, which is reported or skipped when they are read
	}
	t.traits.FixedLists = lists.Fixed(opts.sequenceColumns())
	for _, name := range t.traits.SparedLists(opts.MaxLength) {
		opts.exemptions.Add(name)
		t.traits.Corrections = append(slices.Clip(t.traits.Corrections), traits.SparedListCorrection(name))
	}
	return nil
}

// sequenceColumns returns the columns that the options declare to be of variable length.
func (o Options) sequenceColumns() []string {
	return slices.AppendSeq(slices.Clone(o.Lists), maps.Keys(o.Pad))
}

// measureFirstLists returns the lengths of the lists in the first rows of the first shard. If includeNested is set, that
// includes the lists within encoded values. It reads nothing if no list can have a fixed length.
func (t *Table) measureFirstLists(ctx context.Context, includeNested bool, sequences []string) (schema.ListLengths, error) {
	var flat []int
	var nested []string
	for i, c := range t.rows.Columns() {
		if c.IsList() {
			flat = append(flat, i)
		} else if includeNested && (c.Kind == "value" || c.Kind == "json") {
			nested = append(nested, c.Name)
		}
	}
	mayBeFixed := func(i int) bool { return !schema.IsSequence(t.columns[i].Name, sequences) }
	hasCandidate := len(flat) > 1 && slices.ContainsFunc(flat, mayBeFixed)
	shard := slices.IndexFunc(t.Rows(), func(rows int) bool { return rows > 0 })
	if shard < 0 || !hasCandidate && nested == nil {
		return nil, nil
	}
	if t.isRemote {
		if lists, err := t.storedListLengths(ctx, shard, flat); lists != nil || err != nil {
			return lists, err
		}
	}
	lists := schema.ListLengths{}
	lengths := make([]int, min(t.Rows()[shard], fixedListRows))
	for _, i := range flat {
		if err := t.rows.ReadLengths(ctx, i, 0, lengths); err != nil {
			return nil, err
		}
		for _, length := range lengths {
			lists.Add(t.columns[i].Name, t.columns[i].Type, length, 1)
		}
	}
	return lists, t.measureNestedLists(ctx, lists, nested, len(lengths))
}

// storedListLengths returns the lengths of the given columns in a shard without downloading it, or nil if they were not
// stored.
func (t *Table) storedListLengths(ctx context.Context, shard int, columns []int) (schema.ListLengths, error) {
	if len(columns) == 0 {
		return nil, nil
	}
	stored, err := t.loadHistograms(ctx)
	groups := histogram.Group(stored, t.Rows())
	if err != nil || groups == nil {
		return nil, err
	}
	lists := schema.ListLengths{}
	for _, i := range columns {
		c := t.columns[i]
		if !slices.Contains(histogram.Columns(stored), c.Name) {
			return nil, nil
		}
		counts, err := histogram.Sum(groups[shard], c.Name, math.MaxInt)
		if err != nil {
			return nil, err
		}
		for length, rows := range counts {
			lists.Add(c.Name, c.Type, length, rows)
		}
	}
	return lists, nil
}

// measureNestedLists adds to lists the lengths of the lists in the first rows of columns, which contain encoded values.
func (t *Table) measureNestedLists(ctx context.Context, lists schema.ListLengths, columns []string, rows int) error {
	if len(columns) == 0 {
		return nil
	}
	step := batch.Step{Samples: make([]int, rows)}
	for row := range rows {
		step.Samples[row] = row
	}
	b, err := t.rows.Read(ctx, step)
	if err != nil {
		return err
	}
	defer b.Release()
	for _, name := range columns {
		for row := range rows {
			value.VisitLists(b.Column(name).Row(row).Data, name, func(path string, items batch.Type, length int) {
				lists.Add(path, items, length, 1)
			})
		}
	}
	return nil
}

// lengthLimit returns the length to which the lists of a column are truncated.
func (t *Table) lengthLimit(column string) int {
	if t.maxLength == 0 || t.traits.SparesList(column, t.maxLength) {
		return math.MaxInt
	}
	return t.maxLength
}
