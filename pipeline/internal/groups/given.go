package groups

import (
	"context"
	"fmt"
	"hash/crc32"
	"math"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/sampler"
)

// groupGiven makes the buckets of GivenLengths. It also returns a checksum of the lengths.
func (c Config) groupGiven(ctx context.Context) (g grouping, checksum int, err error) {
	lengths, err := c.Given(ctx)
	if err != nil {
		return g, 0, err
	}
	least := 1.0 // a length of 0 counts as this, or a bucket could have any number of rows
	for row, length := range lengths {
		if err := checkLength(row, length, c.GivenSize); err != nil {
			return g, 0, fmt.Errorf("pipeline: %s: %w", c.Name, err)
		}
		if length > 0 {
			least = min(least, length)
		}
	}
	g.pieces = sortedByLength(lengths)
	first, longest := 0, least
	for i, p := range g.pieces {
		rows := i - first + 1
		longest = max(longest, lengths[p.document])
		if rows > 1 && (float64(rows)*longest > c.GivenSize || rows > MaxSize) {
			g.ends = append(g.ends, i)
			first, longest = i, max(least, lengths[p.document])
		}
	}
	g.ends = append(g.ends, len(g.pieces))
	return g, int(crc32.Checksum(batch.Values("", lengths).Data, castagnoli)), nil
}

func checkLength(row int, length, size float64) error {
	switch {
	case math.IsNaN(length):
		return fault.Optionf("the length of row %d is null or NaN; provide a valid length, or filter out the row first", row)
	case length < 0:
		return fault.Optionf("row %d has negative length %v; provide a non-negative length, or filter out the row first",
			row, length)
	case length > size:
		return fault.Optionf("row %d has length %v, which exceeds the bucket size %v; increase the bucket size, "+
			"or filter out long rows first", row, length, size)
	}
	return nil
}

// sortedByLength is longestFirst for fractional lengths. It tells apart lengths that differ by a
// 65,536th of the longest, so a counting sort is enough.
func sortedByLength(lengths []float64) []piece {
	const levels = 1 << 16
	longest := max(slices.Max(lengths), math.SmallestNonzeroFloat64)
	level := func(length float64) int { return levels - int(math.Ceil(length/longest*levels)) }
	next := make([]int, levels+1)
	for _, length := range lengths {
		next[level(length)]++
	}
	sorted := make([]piece, toStarts(next))
	for document := range (sampler.Distributed{Order: sampler.Shuffled(len(lengths))}).Epoch(0, 0) {
		at := &next[level(lengths[document])]
		sorted[*at] = piece{document: uint32(document)}
		*at++
	}
	return sorted
}
