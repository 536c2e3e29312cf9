package view

import (
	"errors"
	"maps"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/engine/keep"
	"github.com/shardfeed/shardfeed/internal/storage"
)

// This file guesses from a table's first rows whether a list column has one value per token, and can therefore be
// packed with the tokens. An optional column is one that documents may omit: see pack_optional_columns.go.

// maxInspectedRows limits how many rows are read to inspect a column.
const maxInspectedRows = 1 << 16

// hasValuePerToken guesses whether the named column has one value per token by a majority vote among the table's first
// rows. A majority is sufficient because every row is checked again when it is packed.
func (t *sourceTable) hasValuePerToken(column string) (bool, error) {
	shardRows := t.Rows()
	firstShard := slices.IndexFunc(shardRows, func(n int) bool { return n > 0 })
	if firstShard < 0 { // the table is empty, so no row has a different length
		return true, nil
	}
	if t.Remote() && t.storedLengthsMatchTokens(column, firstShard) { // avoids a download
		return true, nil
	}
	// An optional column may be absent from the first rows, so it needs evidence, unless it is a known per-token
	// column.
	needsEvidence := t.isOptional(column) && !slices.Contains(keep.TokenTypes, column)
	chunkRows := max(16, min(shardRows[firstShard], 1024))
	next := t.firstReadableRow()
	inspected := tableToInspect(t.Table) // for custom data (a user's pipeline.Data), only the first selected rows
	end := min(inspected.Len(), next+maxInspectedRows)
	for next < end {
		// Each row votes +1 if its lengths match, and -1 if they differ.
		votes, rowsRead, err := t.voteOnPerTokenColumn(column, next, min(end-next, chunkRows))
		if err != nil {
			return false, err
		}
		if votes != 0 {
			return votes > 0, nil
		}
		if !needsEvidence { // a tie counts as a match
			return true, nil
		}
		next += rowsRead
	}
	// No chunk gave evidence either way. Reject the column, unless a small selection of custom data cut the search
	// short. Such a selection may miss the column by chance, and all selections of the data must get the same columns.
	rowsWithoutSelection := min(t.Len(), maxInspectedRows)
	wasCutShort := inspected.Len() < rowsWithoutSelection
	return wasCutShort, nil
}

// storedLengthsMatchTokens reports whether the named column and the token column have identical precomputed length
// histograms in the given shard.
func (t *sourceTable) storedLengthsMatchTokens(column string, shard int) bool {
	histogram := t.storedHistogram(column, shard)
	return histogram != nil && maps.Equal(histogram, t.storedHistogram(t.tokenColumn, shard))
}

// storedHistogram returns the precomputed histogram of list lengths for the given column and shard. It returns nil if
// the histogram is missing or unreadable, since the caller can measure the rows instead.
func (t *sourceTable) storedHistogram(column string, shard int) map[int]int {
	histogramOf, _ := t.StoredLengths(t.opts.Context, column)
	if histogramOf == nil {
		return nil
	}
	histogram, _ := histogramOf(shard)
	return histogram
}

// firstReadableRow returns the first row that is not in a missing or corrupt file, or 0 if there is none.
func (t *sourceTable) firstReadableRow() int {
	if t.isCustom() { // custom data has no files
		return 0
	}
	for row := 0; row < t.Len(); {
		_, err := t.LengthsIn(t.opts.Context, t.tokenColumn, row, row+1)
		lost, isLost := errors.AsType[*storage.LostError](err)
		if !isLost { // any other error is left for the vote to report
			return row
		}
		row = max(row+1, lost.End) // skip the rest of the lost file
	}
	return 0
}

// voteOnPerTokenColumn checks whether the named column has one value per token in up to n rows, starting at row first.
// Each row adds 1 to votes if it does and subtracts 1 if it does not. Rows that omit an optional column abstain,
// as do empty rows.
func (t *sourceTable) voteOnPerTokenColumn(column string, first, n int) (votes, rowsRead int, err error) {
	tokenCounts, err := tableToInspect(t.Table).LengthsIn(t.opts.Context, t.tokenColumn, first, first+n)
	if err != nil {
		return 0, 0, err
	}
	lengths, err := t.columnLengths(column, first, n)
	if err != nil {
		return 0, 0, err
	}
	for i, length := range lengths {
		isOmitted := length == 0 && t.isOptional(column)
		if !isOmitted {
			votes += keep.LengthVote(length, tokenCounts[i])
		}
	}
	return votes, len(lengths), nil
}

// columnLengths returns the lengths of the named column's values in rows [first, first+n). Binary values must be read
// in full to be measured, so for those it stops after 16 rows.
func (t *sourceTable) columnLengths(column string, first, n int) ([]int, error) {
	inspected := tableToInspect(t.Table)
	if t.isListColumn(column) {
		return inspected.LengthsIn(t.opts.Context, column, first, first+n)
	}
	// Rows of bytes have to be read in full to be measured, so return the lengths of at most 16.
	lengths := make([]int, min(n, 16))
	for i := range lengths {
		b, err := inspected.Read(t.opts.Context, batch.Step{Samples: []int{first + i}})
		if _, isBadRow := asBadRow(err); isBadRow && t.isCustom() {
			continue // leave the length at 0, which is also the token count of an unreadable row
		}
		if err != nil {
			return nil, err
		}
		lengths[i] = len(b.Column(column).Row(0).Data)
		b.Release()
	}
	return lengths, nil
}

// isListColumn reports whether the named column contains lists. The column must exist.
func (t *sourceTable) isListColumn(name string) bool {
	return isList(t.Columns()[columnIndex(t.Columns(), name)])
}
