package view

import (
	"context"
	"slices"
)

// rowMeasurer counts the tokens in a dataset's rows so that they can be packed or bucketed.
type rowMeasurer struct {
	set *Set

	// unitStarts holds, for each source, the first row of each download unit (typically a shard).
	unitStarts map[*Set][]int
}

func (s *Set) newRowMeasurer() rowMeasurer {
	m := rowMeasurer{set: s, unitStarts: map[*Set][]int{}}
	for _, leaf := range s.findNodes(isLeaf) {
		m.unitStarts[leaf] = prefixSums(leaf.sizes.Units)
	}
	return m
}

// lengthRequest asks for the length of a table's row to be stored in lengths[resultIndex].
type lengthRequest struct{ row, resultIndex int }

// measureRange returns the token count of each dataset row in [first, end).
func (m rowMeasurer) measureRange(ctx context.Context, first, end int) ([]int, error) {
	if t := m.set.table; t != nil { // the set is itself a leaf
		return t.measureRange(ctx, first, end)
	}
	// Otherwise the set selects or joins the rows of its leaves. Group the rows by leaf, and measure each group.
	byLeaf := map[*Set][]lengthRequest{}
	lengths := make([]int, end-first)
	for i := range lengths {
		leaf, row := m.set.resolveSample(first + i)
		byLeaf[leaf] = append(byLeaf[leaf], lengthRequest{row: row, resultIndex: i})
	}
	for leaf, requests := range byLeaf {
		var err error
		if leaf.table.isCustom() {
			err = leaf.table.measureRowsFromCustomData(ctx, requests, lengths)
		} else {
			err = leaf.table.measureRowsFromFiles(ctx, requests, m.unitStarts[leaf], lengths)
		}
		if err != nil {
			return nil, err
		}
	}
	return lengths, nil
}

// measureRange returns the token count of each table row in [first, end).
func (t *sourceTable) measureRange(ctx context.Context, first, end int) ([]int, error) {
	if t.isCustom() {
		return t.measureCustomRows(ctx, rowRange(first, end))
	}
	return t.lengthReader.LengthsIn(ctx, t.tokenColumn, first, end)
}

// measureRowsFromCustomData stores the token counts of the requested rows of a custom dataset in lengths. It reads no
// other rows, because user code may be slow or may fail on rows that were not selected.
func (t *sourceTable) measureRowsFromCustomData(ctx context.Context, requests []lengthRequest, lengths []int) error {
	rows := make([]int, len(requests))
	for i, request := range requests {
		rows[i] = request.row
	}
	measured, err := t.measureCustomRows(ctx, rows)
	if err != nil {
		return err
	}
	for i, request := range requests {
		lengths[request.resultIndex] = measured[i]
	}
	return nil
}

// measureRowsFromFiles stores the token counts of the requested rows in lengths, coalescing nearby rows into a single
// read. unitStarts holds the first row of each separately downloaded part of the table.
func (t *sourceTable) measureRowsFromFiles(ctx context.Context, requests []lengthRequest, unitStarts, lengths []int) error {
	slices.SortFunc(requests, func(a, b lengthRequest) int { return a.row - b.row })
	for len(requests) > 0 {
		n := countCoalescible(requests, unitStarts)
		firstRow, lastRow := requests[0].row, requests[n-1].row
		measured, err := t.measureRange(ctx, firstRow, lastRow+1)
		if err != nil {
			return err
		}
		for _, request := range requests[:n] {
			lengths[request.resultIndex] = measured[request.row-firstRow]
		}
		requests = requests[n:]
	}
	return nil
}

// countCoalescible returns how many requests at the front of the slice can be served by one read. requests must be
// sorted by row. unitStarts holds the first row of each separately downloaded part of the table.
func countCoalescible(requests []lengthRequest, unitStarts []int) int {
	const maxRangeRows = 1 << 20
	for i := 1; i < len(requests); i++ {
		row := requests[i].row
		if !canCoalesce(requests[i-1].row, row, unitStarts) || row-requests[0].row >= maxRangeRows {
			return i
		}
	}
	return len(requests)
}

// canCoalesce reports whether row and nextRow are close enough to be fetched in one read. unitStarts holds the first
// row of each separately downloaded part of the table.
func canCoalesce(row, nextRow int, unitStarts []int) bool {
	const maxGapRows = 256
	if nextRow-row < 2 { // no row lies between them
		return true
	}
	if nextRow-row >= maxGapRows {
		return false
	}
	// The rows must be in the same or adjacent units. A unit between them would be fetched needlessly.
	unit, nextUnit := intervalIndex(unitStarts, row), intervalIndex(unitStarts, nextRow)
	return nextUnit-unit < 2
}
