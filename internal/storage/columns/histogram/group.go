package histogram

import (
	"maps"
	"slices"
)

// Columns returns the sorted names of the columns that have a histogram in every non-empty element of pieces.
func Columns(pieces []Shard) (names []string) {
	if i := slices.IndexFunc(pieces, func(p Shard) bool { return p.Rows > 0 }); i >= 0 {
		names = slices.Sorted(maps.Keys(pieces[i].Columns))
	}
	return slices.DeleteFunc(names, func(name string) bool {
		return slices.ContainsFunc(pieces, func(p Shard) bool { return p.Rows > 0 && p.Columns[name] == nil })
	})
}

// Group assigns pieces, the histograms of consecutive row ranges, to the shards of a table. shardRows holds the row
// count of each shard. Empty pieces are omitted. Group returns nil if the pieces do not line up with the shard
// boundaries.
func Group(pieces []Shard, shardRows []int) [][]Shard {
	groups, i, assignedRows := make([][]Shard, len(shardRows)), 0, 0
	skipFull := func() {
		for i < len(shardRows) && assignedRows == shardRows[i] {
			i, assignedRows = i+1, 0
		}
	}
	for _, p := range pieces {
		skipFull()
		if p.Rows == 0 {
			continue
		}
		if i == len(shardRows) || p.Rows > shardRows[i]-assignedRows {
			return nil
		}
		groups[i], assignedRows = append(groups[i], p), assignedRows+p.Rows
	}
	skipFull()
	if i < len(shardRows) {
		return nil
	}
	return groups
}

// Sum adds up the histograms of column across pieces, and returns a map from length to row count. Lengths are clamped
// to maxLength.
func Sum(pieces []Shard, column string, maxLength int) (map[int]int, error) {
	rows := map[int]int{}
	for _, p := range pieces {
		if n, err := p.Columns[column].AddTo(rows, maxLength); err != nil || n != p.Rows {
			return nil, ErrDamaged
		}
	}
	return rows, nil
}
