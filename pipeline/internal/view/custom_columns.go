package view

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/pipeline/internal/orderedopen"
	"github.com/shardfeed/shardfeed/shards"
)

// This file determines the columns of custom data (a user's implementation of pipeline.Data). Custom data has no
// schema, so its columns are those of the first row that can be read. A column consists of a field (its name, type and
// shape) and a kind, such as "string" or "json", which tells how to interpret its values.

// discoverCustomColumns determines the columns of all custom data in the set, unless they are already known.
//
// It runs when an operation first needs the columns, rather than when the data is opened. By then it is known which
// rows the user has selected, and only those are expected to be readable.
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
		return orderedopen.Each(context.Background(), len(s.children), func(_ context.Context, i int) error {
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

// chooseRowsToInspect records which rows to inspect. For each table of custom data, it appends the first rows that s selects
// to customSource.firstRows, up to maxInspectedRows. It stops early once tableCount tables have reached that limit.
func (s *Set) chooseRowsToInspect(tableCount int) {
	selected := s.Fixed() // s itself or, if s is weighted, the samples that it draws for one epoch
	// A weighted epoch (selected.n samples) may be far longer than the data (s.n rows), so look only at its start.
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

// inferSchema reads single rows until one succeeds, and records its fields.
func (s *customSource) inferSchema(opts shards.Options) error {
	attempts := s.readAttempts(opts.SkipBad, s.firstRows)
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

// readAttempts returns the rows to request in each attempt of inferSchema. Up to skipBad rows may be unreadable, so
// it tries skipBad+1 selected rows, and then as many rows from the start of the data. For example, if skipBad is 1 and
// the selection begins with rows 7 and 9, the attempts are [7], [9], [0] and [1].
func (s *customSource) readAttempts(skipBad int, selected []int) [][]int {
	if s.rows == 0 {
		return [][]int{nil} // read empty data once, without any rows
	}
	tries := min(max(0, skipBad), s.rows-1, maxInspectedRows) + 1
	selected = selected[:min(tries, len(selected))]
	rows := slices.Concat(selected, rowRange(0, tries))
	return slices.Collect(slices.Chunk(rows, 1))
}

// recordSchema stores the fields, kinds and traits of b as those of all batches. Traits are facts about the origin of
// the rows, such as their file format.
func (s *customSource) recordSchema(b *batch.Batch, opts shards.Options) {
	s.fields = append([]batch.Field{}, b.Layout.Fields()...) // never nil, which would mean "not known yet"
	for _, f := range s.fields {
		kind := b.Kinds[f.Name]
		switch {
		case b.Column(f.Name).Bool:
			kind = "bool"
		case s.isPacked: // packing treats text as plain bytes, which have no kind
			kind = ""
		case kind == "image": // only a *shards.Table can have images, and customSource.column marks those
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

// inferCustomKinds infers the kind of the uint8 columns in custom data, such as text, booleans or images, from the
// same column in other sources.
func (r *Reader) inferCustomKinds() {
	for _, t := range r.tables {
		if !t.isCustom() {
			continue
		}
		for _, other := range r.typedTables() {
			t.copyKindsFrom(other)
		}
	}
}

// copyKindsFrom gives the uint8 columns of t, which is custom data, the kind that they have in other. A kind from files
// is always copied. A kind from other custom data is copied if it is more specific than the current one.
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

// shouldOverrideKind reports whether kind should replace the current kind of a uint8 column.
func shouldOverrideKind(candidate, current string) bool {
	switch current {
	case "binary": // the default for bytes; a bool column would have been recognized by its Bool flag
		return candidate != "bool"
	case "json": // JSON is text, so the column can be read as strings
		return candidate == "string"
	}
	return false
}
