package mapped

import (
	"context"
	"math"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage/columns/histogram"
	"github.com/shardfeed/shardfeed/internal/storage/columns/schema"
	"github.com/shardfeed/shardfeed/internal/value"
)

// This file finds the lists that have a fixed length, such as embeddings and vectors of classes. JSON and most Parquet
// files store them like sequences of tokens, but Options.MaxLength must not truncate them.

// fixedListRows is the number of rows at the start of the first file that decide which lists have a fixed length.
const fixedListRows = 256

// MeasureFirstLists returns the lengths of the lists in the first rows of the first shard. If includeNested is set, that
// includes the lists within encoded values. It reads nothing if no list can have a fixed length. If loadHistograms is
// not nil, it prefers the lengths that are stored there.
func MeasureFirstLists(
	ctx context.Context, r Reader, includeNested bool, sequences []string, loadHistograms func(context.Context) ([]histogram.Shard, error),
) (schema.ListLengths, error) {
	columns := r.Columns()
	var flat []int
	var nested []string
	for i, c := range columns {
		if c.IsList() {
			flat = append(flat, i)
		} else if includeNested && (c.Kind == "value" || c.Kind == "json") {
			nested = append(nested, c.Name)
		}
	}
	mayBeFixed := func(i int) bool { return !schema.IsSequence(columns[i].Name, sequences) }
	hasCandidate := len(flat) > 1 && slices.ContainsFunc(flat, mayBeFixed)
	shard := slices.IndexFunc(r.Rows(), func(rows int) bool { return rows > 0 })
	if shard < 0 || !hasCandidate && nested == nil {
		return nil, nil
	}
	if loadHistograms != nil && len(flat) > 0 {
		stored, err := loadHistograms(ctx)
		if err != nil {
			return nil, err
		}
		if lists, err := storedListLengths(r, stored, shard, flat); lists != nil || err != nil {
			return lists, err
		}
	}
	lists := schema.ListLengths{}
	lengths := make([]int, min(r.Rows()[shard], fixedListRows))
	for _, i := range flat {
		if err := r.ReadLengths(ctx, i, 0, lengths); err != nil {
			return nil, err
		}
		for _, length := range lengths {
			lists.Add(columns[i].Name, columns[i].Type, length, 1)
		}
	}
	return lists, measureNestedLists(ctx, r, lists, nested, len(lengths))
}

// storedListLengths returns the lengths of the given columns in a shard without downloading it, or nil if they were not
// stored.
func storedListLengths(r Reader, stored []histogram.Shard, shard int, indices []int) (schema.ListLengths, error) {
	groups := histogram.Group(stored, r.Rows())
	if groups == nil {
		return nil, nil
	}
	lists, columns := schema.ListLengths{}, r.Columns()
	for _, i := range indices {
		c := columns[i]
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
func measureNestedLists(ctx context.Context, r Reader, lists schema.ListLengths, columns []string, rows int) error {
	if len(columns) == 0 {
		return nil
	}
	step := batch.Step{Samples: make([]int, rows)}
	for row := range rows {
		step.Samples[row] = row
	}
	b, err := r.Read(ctx, step)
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
