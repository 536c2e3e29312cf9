package view

import (
	"net/url"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/engine/groups"
	"github.com/shardfeed/shardfeed/internal/engine/keep"
)

// This file validates Packing.Keep when a set is packed. That option names "kept" columns, such as pixel_values,
// which do not have one value per token. A packed batch concatenates the items that its documents have in such a
// column. pack_kept_columns.go determines their types, and pack_kept_values.go copies their values.

// checkKeep returns an error if p.Keep, the list of extra columns to include in packed batches, contains an invalid
// name or conflicts with another option.
func (s *Set) checkKeep(p Packing, strategy groups.Strategy) error {
	if len(p.Keep) == 0 {
		return nil
	}
	reserved := append(columnNames(attentionColumns), inputIDs, labels, attentionMask, sequenceIndex, p.Column, p.LossMask)
	for i, name := range p.Keep {
		if name == "" || slices.Contains(reserved, name) {
			return fault.Optionf("pipeline: invalid column %q in Packing.Keep: the name is empty or reserved for packing "+
				"(such as the token, label or loss mask column); remove it from the list", name)
		}
		if slices.Contains(p.Keep[:i], name) {
			return fault.Optionf("pipeline: invalid column %q in Packing.Keep: the name is listed twice", name)
		}
	}
	if strategy == groups.Concat {
		return fault.Optionf("pipeline: Packing.Keep cannot be combined with strategy %q, "+
			"which splits documents across rows; use strategy %q", groups.Concat, groups.BestFit)
	}
	if slices.ContainsFunc(s.tables(), func(t *sourceTable) bool { return t.opts.MaxLength > 0 }) {
		return fault.Optionf(`pipeline: Options.MaxLength cannot be combined with Packing.Keep because it would ` +
			`also truncate the kept columns; remove Options.MaxLength, and set Packing.TooLong to "drop" to skip long documents`)
	}
	return nil
}

// HasKeptColumns reports whether any source lists columns in Packing.Keep.
func (s *Set) HasKeptColumns() bool {
	return slices.ContainsFunc(s.tables(), func(t *sourceTable) bool { return len(t.keepColumns) > 0 })
}

// keepsColumn reports whether the user asked to carry the named column into packed batches (Packing.Keep). The column
// need not exist.
func (t *sourceTable) keepsColumn(column string) bool { return slices.Contains(t.keepColumns, column) }

// formatKeptColumns returns the sorted, escaped column names in p.Keep as one string, for use in checkpoints and cache
// keys.
func formatKeptColumns(p Packing) string {
	var names []string
	for _, name := range slices.Sorted(slices.Values(p.Keep)) {
		names = append(names, url.QueryEscape(name))
	}
	return strings.Join(names, " and ")
}

// storedKeptColumns returns the names of the table's columns that the user asked to carry into packed batches
// (Packing.Keep). It returns an error if one has an unsupported type. t must not be a stream.
func (t *sourceTable) storedKeptColumns() (names []string, err error) {
	for _, c := range t.Columns() {
		if !t.keepsColumn(c.Name) {
			continue
		}
		if err := keep.Check(c); err != nil {
			return nil, fault.Optionf("pipeline: %s: %w", t.name, err)
		}
		names = append(names, c.Name)
	}
	return names, nil
}

// checkKeptValuesFit returns an error if the only document of b, which is in the given row of the table and is longer
// than a packed row, would be split although it has values in a column of Packing.Keep, such as images.
func (t *sourceTable) checkKeptValuesFit(b *batch.Batch, row, numTokens int) error {
	if t.rules.DropsLong {
		return nil
	}
	for _, name := range t.keepColumns {
		if _, n := t.keptItems(b, name, 0); n > 0 {
			return fault.Optionf("pipeline: row %d of %s has %d tokens, which exceeds the packed length of %d: "+keep.TooLongAdvice,
				row, t.name, numTokens, t.rules.RowLength)
		}
	}
	return nil
}

// keptItems returns the raw bytes and item count of the named column in the given row of b. It returns nil, 0 if the
// column does not exist or is not listed in Packing.Keep.
func (t *sourceTable) keptItems(b *batch.Batch, name string, row int) (values []byte, n int) {
	if !t.keepsColumn(name) || !hasColumn(t.Columns(), name) {
		return nil, 0
	}
	c, nulls := b.Column(name), b.Nulls[name]
	if keep.HasFillValue(name, t.opts) { // a fill value has replaced the nulls
		nulls = nil
	}
	return keep.Items(&c, nulls, row)
}
