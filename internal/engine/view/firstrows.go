package view

import (
	"context"
	"slices"
	"sort"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/engine/document"
	"github.com/shardfeed/shardfeed/internal/engine/stream"
)

// This file reads the first rows of a set when it is opened, so that a fault in them stops all ranks before training
// starts.

// numFirstRows is the number of rows that are checked in each source.
const numFirstRows = 64

// visitFirstRows reads the first rows that s selects from each table for which wanted is true, and passes them to
// visit. Row k of b is rows[k] of the table. Unreadable rows are left for training to report. s must not contain
// streams.
func (s *Set) visitFirstRows(wanted func(*sourceTable) bool, visit func(t *sourceTable, b *batch.Batch, rows []int) error) error {
	for _, child := range s.children {
		if err := child.visitFirstRows(wanted, visit); err != nil {
			return err
		}
	}
	if isJoin(s) {
		return nil
	}
	rowsByTable := map[*sourceTable][]int{}
	for sample := range min(s.numSamples, numFirstRows) {
		leaf, row := s.resolveSample(sample)
		rowsByTable[leaf.table] = append(rowsByTable[leaf.table], row)
	}
	for _, t := range s.tables() {
		rows := slices.Compact(slices.Sorted(slices.Values(rowsByTable[t])))
		if len(rows) == 0 || !wanted(t) {
			continue
		}
		if t.Remote() { // download only one shard
			starts := prefixSums(t.Rows())
			shardEnd := starts[intervalIndex(starts, rows[0])+1]
			rows = rows[:sort.SearchInts(rows, shardEnd)]
		}
		b, err := t.readToInspect(t.opts.Context, rows)
		if err != nil {
			fault.WarnIfUnchecked(t.opts.Warn, "the first rows of "+t.name, err)
			continue
		}
		err = visit(t, b, rows)
		b.Release()
		if err != nil {
			return err
		}
	}
	return nil
}

// readToInspect reads rows outside the loader's workers, within the limit on concurrent reads of custom data.
func (t *sourceTable) readToInspect(ctx context.Context, rows []int) (*batch.Batch, error) {
	if custom := t.customSource(); custom != nil {
		return custom.limit.call(ctx, t.read, rows)
	}
	return t.read(ctx, batch.Step{Samples: rows})
}

// checkBucketsAreUnpadded returns an error if the rows of a bucketed set are padded already, because the attention mask
// that is generated for tokenColumn would mark that padding as real tokens.
func (s *Set) checkBucketsAreUnpadded(tokenColumn string) error {
	all := func(*sourceTable) bool { return true }
	for _, buckets := range s.findNodes(isGrouping) {
		err := buckets.child.visitFirstRows(all, func(t *sourceTable, b *batch.Batch, _ []int) error {
			return checkUnpadded(t.name, tokenColumn, stream.ColumnsOf(b))
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// checkUnpadded returns an error if the tokens in columns, which have no attention mask, are evidently padded. source
// names their origin for the error.
func checkUnpadded(source, tokenColumn string, columns []batch.Column) error {
	if err := document.NewInspector(document.Rules{Tokens: tokenColumn}, columns).CheckUnmarkedPadding(); err != nil {
		return fault.Optionf("pipeline: %s: %w", source, err)
	}
	return nil
}
