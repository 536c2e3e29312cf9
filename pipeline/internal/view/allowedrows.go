package view

import (
	"context"
	"iter"

	"github.com/shardfeed/shardfeed/internal/rows/grouplimit"
	"github.com/shardfeed/shardfeed/internal/rows/skipping"
)

// Allowed describes the rows that an epoch may read. Only these may replace an unreadable row, so that held-out
// rows never enter training.
type Allowed struct {
	// Has reports whether a row is allowed.
	Has func(row int) bool
	// After yields the rows that may replace a single bad one, the best first.
	After func(row int) iter.Seq[int]
	// Limit is the size limit for a group of rows, such as a bucket. It is nil if there is no such limit.
	Limit *grouplimit.Limit
	// BucketRows returns the number of rows in a row's bucket. It is set after Set.Bucket.
	BucketRows func(row int) int
}

// Allowed returns the rows that the Reader may use as replacements. If a custom sampler is in use, sampled
// describes the samples that it allows, and restricts the result. Otherwise sampled is nil.
func (r *Reader) Allowed(ctx context.Context, sampled *Allowed) (*Allowed, error) {
	if r.set.buckets {
		return r.allowedInBuckets(ctx, sampled)
	}
	if sampled != nil {
		return sampled, nil
	}
	// skipping.From is the type of a function that returns the first allowed sample at or after a given one.
	// Its method After uses that function to iterate over the allowed samples.
	nextAllowed := skipping.From(r.set.allowedFrom)
	isAllowed := func(row int) bool { return nextAllowed(row) == row }
	return &Allowed{Has: isAllowed, After: nextAllowed.After}, nil
}

// allowedInBuckets returns the rows of the allowed buckets.
func (r *Reader) allowedInBuckets(ctx context.Context, sampled *Allowed) (*Allowed, error) {
	rows := make(skipping.Bits, r.rows.n/8+1)                    // a bitset of the allowed rows
	bucketRows := make([]int32, r.rows.n)                        // for each row, the number of rows in its bucket
	allowedBuckets := skipping.From(r.set.allowedFrom).After(-1) // all of them, starting at bucket 0
	for bucket := range allowedBuckets {
		if sampled != nil && !sampled.Has(bucket) {
			continue
		}
		members, err := r.appendRows(ctx, nil, bucket)
		if err != nil {
			return nil, err
		}
		for _, row := range members {
			rows.Add(row)
			bucketRows[row] = int32(len(members))
		}
	}
	limit, err := r.bucketLimit(ctx)
	if err != nil {
		return nil, err
	}
	// rows.From returns the first member of the bitset at or after a given row.
	allowed := &Allowed{Has: rows.Has, After: skipping.From(rows.From).After, Limit: limit}
	allowed.BucketRows = func(row int) int { return int(bucketRows[row]) }
	return allowed, nil
}

// bucketLimit returns the limit of the buckets. Each source of a mixture may have its own size.
func (r *Reader) bucketLimit(ctx context.Context) (*grouplimit.Limit, error) {
	var lengths []float64 // by row
	var sizes []float64   // by source
	for _, buckets := range r.set.collect(hasPlan) {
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

// allowedFrom returns the first sample at or after this one that an epoch can draw, or skipping.None.
// It skips the samples and sources with a weight of 0.
func (s *Set) allowedFrom(sample int) int {
	switch {
	case sample >= s.n:
		return skipping.None
	case s.drawableSamples != nil: // a weighted set
		const anyEpoch = 0                                               // the weights are the same in all epochs
		for other := range s.drawableSamples.After(anyEpoch, sample-1) { // only the first result matters
			if other >= sample {
				return other
			}
			break // After has wrapped around to the start, so there is no later sample
		}
		return skipping.None
	case s.children == nil: // all samples are allowed, because unselected rows have no sample number
		return sample
	}
	// The set is a join. Search the child that contains the sample, and then the later children.
	for i := intervalIndex(s.childStarts, sample); i < len(s.children); i++ {
		if s.weights != nil && s.weights[i] == 0 {
			continue
		}
		start := s.childStarts[i]
		inChild := s.children[i].allowedFrom(max(0, sample-start))
		if inChild != skipping.None {
			return start + inChild
		}
	}
	return skipping.None
}
