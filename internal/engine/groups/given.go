package groups

import (
	"context"
	"fmt"
	"hash/crc32"
	"math"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/fault"
)

// groupByGivenLengths batches rows of similar length, using lengths supplied by the user, such as audio durations. In
// each batch, the row count times the longest length is at most c.GivenSize. It also returns a checksum of the lengths.
func (c Config) groupByGivenLengths(ctx context.Context) (g grouping, checksum int, err error) {
	lengths, err := c.Given(ctx)
	if err != nil {
		return g, 0, err
	}
	for row, length := range lengths {
		if err := checkLength(row, length, c.GivenSize); err != nil {
			return g, 0, fmt.Errorf("pipeline: %s: %w", c.Name, err)
		}
	}
	lengthBytes := batch.Values("", lengths).Data
	return bucketByLength(lengths, c.GivenSize), int(crc32.Checksum(lengthBytes, castagnoli)), nil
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

// bucketByLength divides rows with the given lengths into batches of similar length, longest first. In each batch, the
// row count times the longest length is at most size.
func bucketByLength(lengths []float64, size float64) (g grouping) {
	// Any number of empty rows would fit in a bucket, so count their length as minLength: the smallest positive
	// length, but at most 1.
	minLength := 1.0
	for _, length := range lengths {
		if length > 0 {
			minLength = min(minLength, length)
		}
	}
	// The sort is only approximate, so the first row of a bucket need not be its longest.
	g.pieces = sortByApproxLength(lengths)
	rows, longest := 0, 0.0 // of the current bucket
	for i, p := range g.pieces {
		length := max(minLength, lengths[p.document])
		rows++
		longest = max(longest, length)
		// Whatever the lengths, no bucket can have more than MaxSize rows.
		overflows := float64(rows)*longest > size || rows > MaxSize
		if overflows && rows > 1 { // start a new bucket with this row
			g.ends = append(g.ends, i)
			rows, longest = 1, length
		}
	}
	g.ends = append(g.ends, len(g.pieces))
	return g
}
