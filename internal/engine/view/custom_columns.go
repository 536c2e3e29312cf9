package view

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/engine/orderedopen"
	"github.com/shardfeed/shardfeed/internal/storage"
)

// This file determines the columns of custom data (a user's implementation of pipeline.Data). Custom data has no
// schema, so its columns are those of the first row that can be read. A column consists of a field (its name, type and
// shape) and a kind, such as "string" or "json", which specifies how to interpret its values.

// discoverCustomColumns infers the schema of each user-implemented dataset in s, unless it is already known. Inference
// is deferred until the schema is needed so that it can use the rows the user has selected; other rows may be
// unreadable.
func (s *Set) discoverCustomColumns() error {
	var pending []*sourceTable
	for _, t := range s.tables() {
		if t.isCustom() && t.customSource().fields == nil {
			pending = append(pending, t)
		}
	}
	if len(pending) == 0 {
		return nil
	}
	if s.children != nil { // a mixture or concatenation: handle its sources in parallel
		return orderedopen.Scope{}.Each(context.Background(), len(s.children), func(_ context.Context, _ orderedopen.Scope, i int) error {
			return s.children[i].discoverCustomColumns()
		})
	}
	s.chooseRowsToInspect(len(pending))
	for _, t := range pending {
		if err := t.customSource().inferSchema(t.opts); err != nil {
			return err
		}
		withColumns, err := t.open(t.opts) // reopen the table, now that its fields are known
		if err != nil {
			return err
		}
		t.Table = withColumns
		t.lengthReader = withColumns // the table from which packing and bucketing read the lengths of rows
	}
	return nil
}

// chooseRowsToInspect chooses the rows from which to infer the schema of each custom dataset in s, taking up to
// maxInspectedRows from each. tableCount is the number of such datasets, and allows the scan to stop early.
func (s *Set) chooseRowsToInspect(tableCount int) {
	selected := s.Freeze() // s itself or, if s is weighted, the samples that it draws for one epoch
	// A weighted epoch (selected) may be far longer than the data (s), so look only at its start.
	end := min(selected.numSamples, max(s.numSamples, maxInspectedRows))
	fullTables := 0
	for sample := 0; sample < end && fullTables < tableCount; sample++ {
		leaf, row := selected.resolveSample(sample)
		source := leaf.table.customSource()
		if source == nil || len(source.firstRows) >= maxInspectedRows {
			continue
		}
		source.firstRows = append(source.firstRows, row)
		if len(source.firstRows) == maxInspectedRows {
			fullTables++
		}
	}
}

// inferSchema determines the dataset's columns by reading one row at a time until a read succeeds.
func (s *customSource) inferSchema(opts storage.Options) error {
	attempts := s.schemaProbeRows(opts.SkipBad, s.firstRows)
	if noRowIsSelected := len(s.firstRows) == 0; noRowIsSelected {
		// This default does not affect the attempts. It is for later checks of the columns, which read firstRows.
		s.firstRows = rowRange(0, min(s.rows, 1024))
	}
	var firstErr error
	for _, rows := range attempts {
		b, err := s.limit.call(opts.Context, s.read, rows)
		if err == nil {
			s.recordSchema(b, opts)
			b.Release()
			return nil
		}
		if _, isBadRow := asBadRow(err); !isBadRow {
			return err
		}
		firstErr = cmp.Or(firstErr, err)
	}
	return fmt.Errorf("pipeline: failed to determine the columns of the dataset: %w", firstErr)
}

// schemaProbeRows returns the rows to try reading, one per batch, to infer the dataset's schema. The user's selected
// rows come first, then the dataset's first rows. It takes up to skipBad+1 of each, because skipBad rows are allowed to
// be unreadable.
func (s *customSource) schemaProbeRows(skipBad int, selected []int) [][]int {
	if s.rows == 0 {
		return [][]int{nil} // read empty data once, without any rows
	}
	tries := min(max(0, skipBad), s.rows-1, maxInspectedRows) + 1
	selected = selected[:min(tries, len(selected))]
	rows := slices.Concat(selected, rowRange(0, tries))
	return slices.Collect(slices.Chunk(rows, 1))
}

// recordSchema saves the column types and metadata of b as the dataset's schema, which later batches are expected to
// share.
func (s *customSource) recordSchema(b *batch.Batch, opts storage.Options) {
	s.fields = append([]batch.Field{}, b.Layout.Fields()...) // never nil, which would mean "not known yet"
	for _, f := range s.fields {
		kind := b.Kinds[f.Name]
		switch {
		case b.Column(f.Name).Bool:
			kind = "bool"
		case s.isPacked: // packing treats text as plain bytes, which have no kind
			kind = ""
		case kind == "image": // only a *shards.Table can have images, and customSource.columnSchema marks those
			kind = ""
		}
		s.kinds = append(s.kinds, kind)
	}
	s.traits = b.Traits
	s.traits.Unnumbered = false // every batch has real sample numbers, because s.read rejects any others
	if len(opts.Columns) > 0 {
		// HasKey may be set only if every JSON key with values has a column. Options.Columns may have removed some.
		s.traits.HasKey = nil
	}
}

// inferCustomKinds decides whether each uint8 column of a custom dataset holds text, booleans or images by looking at
// the column of the same name in the other sources.
func (s *schema) inferCustomKinds() {
	for _, t := range s.tables {
		if !t.isCustom() {
			continue
		}
		for _, other := range s.tablesWithSchema() {
			t.copyKindsFrom(other)
		}
	}
}

// copyKindsFrom copies the logical types, such as "string" or "image", of other's byte columns to the matching columns
// of t. If other is a user-implemented dataset, its types may be guesses, so they replace only the generic types
// "binary" and "json".
func (t *sourceTable) copyKindsFrom(other *sourceTable) {
	columns := t.Columns() // modified in place
	for _, c := range other.Columns() {
		i := columnIndex(columns, c.Name)
		isSameUint8Field := i >= 0 && c.Type == batch.Uint8 && c.Equal(columns[i].Field)
		if !isSameUint8Field {
			continue
		}
		if !other.isCustom() || shouldOverrideKind(c.Kind, columns[i].Kind) {
			columns[i].Kind = c.Kind
		}
	}
}

// shouldOverrideKind reports whether candidate should replace current as the logical type of a uint8 column. For
// example, "string" replaces the default, "binary".
func shouldOverrideKind(candidate, current string) bool {
	switch current {
	case "binary": // the default for bytes; a bool column would have been recognized by its Bool flag
		return candidate != "bool"
	case "json": // JSON is text, so the column can be read as strings
		return candidate == "string"
	}
	return false
}
