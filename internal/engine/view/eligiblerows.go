package view

import (
	"context"
	"iter"

	"github.com/shardfeed/shardfeed/internal/rows/grouplimit"
	"github.com/shardfeed/shardfeed/internal/rows/skipping"
)

// This file determines which rows may replace an unreadable row. Only rows that an epoch could read anyway are
// allowed, so that held-out rows and rows with a weight of 0 never enter training.

// EligibleRows describes the rows that may replace an unreadable row.
type EligibleRows struct {
	// Has reports whether a row is allowed.
	Has func(row int) bool
	// After yields the allowed rows after the given one, and then those before it.
	After func(row int) iter.Seq[int]
	// Limit is the size limit for a group of rows, such as a bucket. It is nil if there is no such limit.
	Limit *grouplimit.Limit
	// BucketRows returns the number of rows in a row's bucket. It is set after Set.Bucket.
	BucketRows func(row int) int
}

// EligibleRows returns the rows that may replace an unreadable row. filter holds the samples that the user's custom
// sampler allows, and is nil if there is no such sampler.
func (r *Reader) EligibleRows(ctx context.Context, filter *EligibleRows) (*EligibleRows, error) {
	if r.set.isBucketed {
		return r.eligibleRowsInBuckets(ctx, filter)
	}
	if filter != nil { // without buckets, samples are rows
		return filter, nil
	}
	set := r.set
	return &EligibleRows{
		Has:   func(row int) bool { return set.nextEligible(row) == row },
		After: skipping.From(set.nextEligible).After,
	}, nil
}

// eligibleRowsInBuckets returns the rows that may replace an unreadable row in a dataset that is bucketed by length. If
// filter is non-nil, only rows from the buckets that it accepts are included.
func (r *Reader) eligibleRowsInBuckets(ctx context.Context, filter *EligibleRows) (*EligibleRows, error) {
	allowedRows := make(skipping.Bits, r.rows.numSamples/8+1) // one bit per row
	bucketRows := make([]int32, r.rows.numSamples)            // for each row, the number of rows in its bucket
	for bucket := r.set.nextEligible(0); bucket != skipping.None; bucket = r.set.nextEligible(bucket + 1) {
		if filter != nil && !filter.Has(bucket) {
			continue
		}
		rows, err := r.appendBucketRows(ctx, nil, bucket)
		if err != nil {
			return nil, err
		}
		for _, row := range rows {
			allowedRows.Add(row)
			bucketRows[row] = int32(len(rows))
		}
	}
	limit, err := r.bucketLimit(ctx)
	if err != nil {
		return nil, err
	}
	nextAllowedRow := skipping.From(allowedRows.From)
	return &EligibleRows{
		Has:        allowedRows.Has,
		After:      nextAllowedRow.After,
		Limit:      limit,
		BucketRows: func(row int) int { return int(bucketRows[row]) },
	}, nil
}

// bucketLimit returns the maximum padded size of a length bucket, along with the row lengths needed to enforce it. Each
// source of a mixture may have its own limit.
func (r *Reader) bucketLimit(ctx context.Context) (*grouplimit.Limit, error) {
	var lengths []float64 // by row
	var sizes []float64   // by source
	for _, buckets := range r.set.findNodes(isGrouping) {
		sourceLengths, size, err := buckets.plan.Lengths(ctx)
		if err != nil {
			return nil, err
		}
		lengths = append(lengths, sourceLengths...)
		sizes = append(sizes, size)
	}
	return &grouplimit.Limit{
		Size: func(row int) float64 {
			source := intervalIndex(r.rows.childStarts, row)
			return sizes[source]
		},
		Length: func(row int) float64 { return lengths[row] },
	}, nil
}

// nextEligible returns the first sample at or after start that can appear in an epoch, skipping samples and sources
// with zero weight. It returns skipping.None if there is no such sample.
func (s *Set) nextEligible(start int) int {
	switch {
	case start >= s.numSamples:
		return skipping.None
	case s.positiveWeightSamples != nil:
		return s.nextEligibleInWeighted(start)
	case s.children != nil:
		return s.nextEligibleInChildren(start)
	}
	return start // an epoch reads every sample of such a set; held-out rows are not among its samples
}

// nextEligibleInWeighted returns the first sample at or after start whose weight is positive, or skipping.None if there
// is no such sample.
func (s *Set) nextEligibleInWeighted(start int) int {
	const anyEpoch = 0 // the weights are the same in all epochs
	// After yields the samples that follow start-1, and then wraps around to sample 0. Only its first result matters.
	for sample := range s.positiveWeightSamples.After(anyEpoch, start-1) {
		if wrapped := sample < start; wrapped {
			break
		}
		return sample
	}
	return skipping.None
}

// nextEligibleInChildren returns the first sample at or after start that can appear in an epoch of a mixed or
// concatenated dataset, or skipping.None if there is no such sample.
func (s *Set) nextEligibleInChildren(start int) int {
	for i := intervalIndex(s.childStarts, start); i < len(s.children); i++ {
		if s.weights != nil && s.weights[i] == 0 {
			continue
		}
		childStart := s.childStarts[i]
		inChild := s.children[i].nextEligible(max(0, start-childStart))
		if inChild != skipping.None {
			return childStart + inChild
		}
	}
	return skipping.None
}
