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

// groupGiven implements the GivenLengths strategy, in which the user supplies a length for each row, such as
// the duration of an audio clip. It sorts the rows by length, and divides them into buckets (batches) such
// that the number of rows times the longest length is at most GivenSize. It also returns a checksum of the
// lengths.
func (c Config) groupGiven(ctx context.Context) (g grouping, checksum int, err error) {
	lengths, err := c.Given(ctx)
	if err != nil {
		return g, 0, err
	}
	// In the size of a bucket, a zero length counts as minLength. Otherwise any number of empty rows would fit.
	minLength := 1.0 // lowered to the smallest positive length
	for row, length := range lengths {
		if err := checkLength(row, length, c.GivenSize); err != nil {
			return g, 0, fmt.Errorf("pipeline: %s: %w", c.Name, err)
		}
		if length > 0 {
			minLength = min(minLength, length)
		}
	}
	// g.pieces lists the rows, and g.ends the index in that list at which each bucket ends. The sort is only
	// approximate, so the first row of a bucket need not be its longest.
	g.pieces = sortedByLength(lengths)
	first := 0           // the index of the current bucket's first row
	longest := minLength // the longest length in the current bucket
	for i, p := range g.pieces {
		rows := i - first + 1
		longest = max(longest, lengths[p.document])
		overflows := float64(rows)*longest > c.GivenSize || rows > MaxSize
		if overflows && rows > 1 { // start a new bucket with this row
			g.ends = append(g.ends, i)
			first = i
			longest = max(minLength, lengths[p.document])
		}
	}
	g.ends = append(g.ends, len(g.pieces))
	lengthBytes := batch.Values("", lengths).Data
	return g, int(crc32.Checksum(lengthBytes, castagnoli)), nil
}

// checkLength returns an error unless a row's length is between 0 and the bucket size.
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

// sortedByLength returns the rows from longest to shortest. It rounds the lengths to 65,536 levels, so that it
// can use a counting sort. Rows on the same level are shuffled with a fixed seed.
func sortedByLength(lengths []float64) []piece {
	const levels = 1 << 16
	longest := max(slices.Max(lengths), math.SmallestNonzeroFloat64) // never 0, since level divides by it
	// The longest rows are on level 0, rows of half that length on level 32,768, and empty rows on level 65,536.
	level := func(length float64) int { return levels - int(math.Ceil(length/longest*levels)) }
	next := make([]int, levels+1)
	for _, length := range lengths {
		next[level(length)]++
	}
	total := toStarts(next) // next is now the next free index for each level
	sorted := make([]piece, total)
	shuffled := sampler.Distributed{Order: sampler.Shuffled(len(lengths))}
	for document := range shuffled.Epoch(0, 0) {
		l := level(lengths[document])
		sorted[next[l]] = piece{document: uint32(document)}
		next[l]++
	}
	return sorted
}
