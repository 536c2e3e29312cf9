package view

import (
	"context"
	"fmt"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/engine/document"
	"github.com/shardfeed/shardfeed/internal/engine/groups"
	"github.com/shardfeed/shardfeed/internal/engine/stream"
	"github.com/shardfeed/shardfeed/internal/storage"
)

// This file applies package document to the documents of a table. Each document is inspected before it is packed. So
// that a fault stops all ranks before training starts, the first documents and the long ones are also inspected when
// the data is opened.

// initDocumentRules finds the columns that decide what the documents teach. The token column must have been chosen.
func (t *sourceTable) initDocumentRules(columns []storage.Column) {
	t.rules.Tokens = t.tokenColumn
	t.rules.RemovalAdvice = t.removalAdvice()
	t.rules.OnOtherPositions = t.warnPositionsReplaced
	t.rules.OnPadding = func() {
		t.warnOnce("padding", "the documents are padded (attention_mask contains zeros); packing leaves the padding out, "+
			"but it still takes up space in the rows, so tokenize without padding")
	}
	t.rules.Markers, t.rules.OtherMasks = nil, nil
	// If another column is packed, the markers and masks belong to input_ids.
	describeTokens := t.tokenColumn == inputIDs || !hasColumn(columns, inputIDs)
	for _, c := range columns {
		isFlatList := isList(asUint8Lists(c)) && len(c.Shape) == 1
		if !isFlatList || c.Name == t.tokenColumn {
			continue
		}
		switch {
		case slices.Contains(markerColumns, c.Name) && (describeTokens || c.Name == t.lossMask):
			t.rules.Markers = append(t.rules.Markers, c.Name)
		case t.mayHaveOtherMask() && looksLikeLossMask(c.Name) && !t.keepsColumn(c.Name):
			t.rules.OtherMasks = append(t.rules.OtherMasks, c.Name)
		}
	}
}

// markerColumns are the columns that mark padding and the boundaries of sequences within a document.
var markerColumns = []string{attentionMask, positionIDs, document.SeqLengths}

// inspectedColumns returns the columns that packing reads only to inspect the documents: the markers, and the masks in
// JSON that the user has not named. They do not appear in the batches, and do not affect the order of a stream.
func (t *sourceTable) inspectedColumns() []string {
	names := slices.Concat(t.rules.Markers, t.jsonMasks)
	slices.Sort(names)
	return slices.DeleteFunc(slices.Compact(names), func(name string) bool { return name == t.lossMask || t.keepsColumn(name) })
}

// findSpans returns the spans of each document in columns, or nil if all are plain sequences. name describes the
// document in a row for an error.
func (t *sourceTable) findSpans(columns []batch.Column, name func(row int) string) (spans [][]document.Span, err error) {
	inspector := document.NewInspector(t.rules, columns)
	for row := range columns[0].Rows {
		rowSpans, err := inspector.Spans(row)
		if err != nil {
			return nil, fault.Optionf("pipeline: %s: %w", name(row), err)
		}
		if rowSpans != nil && spans == nil {
			spans = make([][]document.Span, columns[0].Rows)
		}
		if rowSpans != nil {
			spans[row] = rowSpans
		}
	}
	return spans, nil
}

// rowNamer returns a function that describes row k of a batch, which is rows[k] of the table.
func (t *sourceTable) rowNamer(rows []int) func(k int) string {
	return func(k int) string { return fmt.Sprintf("row %d of %s", rows[k], t.name) }
}

// inspectFirstDocuments checks the first documents of the table, which are the rows of columns. It also records whether
// earlier releases, which ignored the markers, have taught something else.
func (t *sourceTable) inspectFirstDocuments(columns []batch.Column, name func(row int) string) error {
	inspector := document.NewInspector(t.rules, columns)
	if err := inspector.CheckUnmarkedPadding(); err != nil {
		return fault.Optionf("pipeline: %s: %w", t.name, err)
	}
	spans, err := t.findSpans(columns, name)
	for row := range spans {
		t.hasCorrectedSpans = t.hasCorrectedSpans || inspector.ChangesTargets(row, spans[row])
	}
	return err
}

// inspectFirstRows calls inspectFirstDocuments for each table of s.
func (s *Set) inspectFirstRows() error {
	return s.visitFirstRows((*sourceTable).needsFirstRows, func(t *sourceTable, b *batch.Batch, rows []int) error {
		return t.inspectFirstDocuments(stream.ColumnsOf(b), t.rowNamer(rows))
	})
}

// needsFirstRows reports whether the first documents of t should be inspected when it is opened. If the table stores
// its lengths, reading them may decode or download a shard that training does not need yet.
func (t *sourceTable) needsFirstRows() bool {
	shard := slices.IndexFunc(t.Rows(), func(n int) bool { return n > 0 })
	// Stored labels usually have their mask applied already, so such a mask is not worth a download.
	mayIgnoreMask := len(t.rules.OtherMasks) > 0 && !(t.Remote() && hasColumn(t.Columns(), labels))
	if shard < 0 || mayIgnoreMask || len(t.rules.Markers) > 0 && !t.Remote() {
		return shard >= 0
	}
	histogram := t.storedHistogram(t.tokenColumn, shard)
	mayHaveUnmarkedPadding := len(histogram) == 1 && !slices.Contains(t.rules.Markers, attentionMask)
	return histogram == nil || mayHaveUnmarkedPadding
}

// inspectLongDocuments makes cfg, the configuration for packing s, inspect each document that is longer than a row, if
// one could be an error.
func (s *Set) inspectLongDocuments(cfg *groups.Config) {
	tables := s.tables()
	if !slices.ContainsFunc(tables, (*sourceTable).mayRejectLongDocuments) {
		return
	}
	// A cached plan has passed this inspection, so the cache key covers the columns that it depends on.
	for _, t := range tables {
		cfg.Version += fmt.Sprintf(" inspecting %q %q", t.lossMask, columnNames(t.Columns()))
	}
	cfg.CheckLong = func(ctx context.Context, sample, tokens int) error {
		leaf, row := s.resolveSample(sample)
		return leaf.table.inspectLongDocument(ctx, row, tokens)
	}
	// With stored lengths, each shard is planned and inspected only when training reaches it.
	if openStored := cfg.Stored; openStored != nil {
		cfg.Stored = func() (histogramFunc, error) {
			histogramOf, err := openStored()
			if histogramOf == nil || err != nil {
				return nil, err
			}
			return histogramOf, s.table.inspectFirstLongDocuments(histogramOf)
		}
	}
}

// mayRejectLongDocuments reports whether a document of t may be an error because it is longer than a row.
func (t *sourceTable) mayRejectLongDocuments() bool {
	if slices.Contains(t.rules.Markers, attentionMask) { // the document may be padded
		return true
	}
	if t.rules.DropsLong || t.rules.Concatenates {
		return false
	}
	return len(t.keepColumns) > 0 || t.lossMask != "" || hasColumn(t.Columns(), labels)
}

// inspectLongDocument returns an error if the document in row, which has more tokens than a packed row, cannot be
// packed.
func (t *sourceTable) inspectLongDocument(ctx context.Context, row, tokens int) error {
	b, err := t.readToInspect(ctx, []int{row})
	if _, isBadRow := asBadRow(err); isBadRow && !isLostFile(err) {
		return nil // the batch that needs the row reports it, or skips it
	} else if err != nil {
		return err
	}
	defer b.Release()
	if err := t.checkKeptValuesFit(b, row, tokens); err != nil {
		return err
	}
	_, err = t.findSpans(stream.ColumnsOf(b), t.rowNamer([]int{row}))
	return err
}

// inspectFirstLongDocuments inspects the long documents of the first shards that have any, according to their stored
// lengths. If those may be split, the table most likely contains plain text.
func (t *sourceTable) inspectFirstLongDocuments(histogramOf histogramFunc) error {
	remaining := 1024 // documents
	if t.Remote() {
		// Only splitting a document that has a loss mask makes an error so likely that it is worth a download.
		if t.mayHaveOtherMask() || t.rules.DropsLong || t.rules.Concatenates {
			return nil
		}
		remaining = 1
	}
	ctx, starts := t.opts.Context, prefixSums(t.Rows())
	for shard := 0; shard < len(t.Rows()) && remaining > 0; shard++ {
		histogram, err := histogramOf(shard)
		if err != nil {
			return err
		}
		if !hasKeyAbove(histogram, t.rules.RowLength) {
			continue
		}
		lengths, err := t.measureRange(ctx, starts[shard], starts[shard]+t.Rows()[shard])
		for k, tokens := range lengths {
			if err == nil && tokens > t.rules.RowLength {
				remaining--
				err = t.inspectLongDocument(ctx, starts[shard]+k, tokens)
			}
		}
		if err != nil && !isLostFile(err) { // Options.SkipBad may allow a lost file
			return err
		}
	}
	return nil
}

func hasKeyAbove(histogram map[int]int, limit int) bool {
	for key := range histogram {
		if key > limit {
			return true
		}
	}
	return false
}
