package view

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"strconv"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/engine/groups"
)

// This file implements bucketing, which groups rows of similar length to reduce padding. Each sample of a
// bucketed set is one bucket, which is expanded into its rows when it is read. The length of a row is either its
// number of tokens, or a number that the user provides (givenlengths.go).

// Bucketing holds the options for Bucket. It mirrors the public type pipeline.Bucketing.
type Bucketing struct {
	Size    float64   // the limit for a bucket's number of rows times the length of its longest row
	Column  string    // a column of lists to measure, or of precomputed lengths
	Lengths []float64 // the length of each row, as an alternative to Column
}

// Bucket groups rows of similar length into buckets whose padded size is at most b.Size. Each sample of the returned
// dataset is one bucket.
func (s *Set) Bucket(b Bucketing) (*Set, error) {
	if err := s.checkBucketing(b); err != nil {
		return nil, err
	}
	if isMixture := s.children != nil && s.isWeightedOrMixed(); isMixture { // bucket each source separately
		return s.mapChildren(func(child *Set) (*Set, error) { return child.Bucket(b) })
	}
	if err := s.discoverCustomColumns(); err != nil {
		return nil, err
	}
	bucketed, err := s.planBuckets(b)
	if err != nil {
		return nil, err
	}
	// The rows of custom data (a user's pipeline.Data) may change. Remember the measured column, so that reading can
	// compare its lengths with the planned ones.
	for _, t := range s.tables() {
		if t.isCustom() && b.Lengths == nil {
			t.customSource().bucketedBy = cmp.Or(b.Column, t.tokenColumn)
		}
	}
	bucketed.isBucketed = true              // each sample is a bucket
	bucketed.sortedByLength = true          // neighboring buckets have similar lengths
	bucketed.scatteredBy = "calling bucket" // the rows of a bucket may come from any shard
	return bucketed, nil
}

// checkBucketing validates the arguments of Bucket.
func (s *Set) checkBucketing(b Bucketing) error {
	switch {
	case s.sampleKind() != "rows":
		return s.errorf("cannot bucket a dataset that is already packed or bucketed (it consists of %s); "+
			"call pack or bucket only once", s.sampleKind())
	case s.Len() == 0:
		return s.errorf("cannot bucket an empty dataset")
	case b.Size <= 0 || math.IsNaN(b.Size) || math.IsInf(b.Size, 1):
		return s.errorf("invalid bucket size %v: must be a finite number greater than 0", b.Size)
	case b.Lengths != nil && b.Column != "":
		return s.errorf("cannot bucket by both an array of lengths and column %q; specify only one of them", b.Column)
	case b.Lengths != nil && s.isWeightedOrMixed():
		return s.errorf("cannot bucket a weighted or mixed dataset by an array of lengths; " +
			"specify a length column, or call bucket before weighted or mix")
	case b.Lengths != nil && len(b.Lengths) != s.Len():
		return s.errorf("expected one length per row, but got %d lengths for %d rows", len(b.Lengths), s.Len())
	}
	return nil
}

// planBuckets groups rows of similar length into buckets. It uses the lengths supplied by the user, if any, and counts
// tokens otherwise.
func (s *Set) planBuckets(b Bucketing) (*Set, error) {
	hasLengthColumn := b.Column != "" && s.tables()[0].hasNumberColumn(b.Column)
	if b.Lengths != nil || hasLengthColumn {
		return s.bucketByLengths(b)
	}
	return s.bucketByTokens(b)
}

// bucketByTokens groups rows with similar token counts into buckets of at most b.Size tokens, including padding.
func (s *Set) bucketByTokens(b Bucketing) (*Set, error) {
	for _, t := range s.tables() {
		if err := t.chooseBucketColumn(b.Column); err != nil {
			return nil, fmt.Errorf("%w; to bucket rows without a token column, "+
				"specify a column or an array that contains the length of each row", err)
		}
	}
	if b.Size != math.Floor(b.Size) || b.Size > groups.MaxSize {
		return nil, s.errorf("invalid bucket size %s: the number of tokens must be an integer between 1 and %d",
			strconv.FormatFloat(b.Size, 'f', -1, 64), groups.MaxSize)
	}
	maxTokens := int(b.Size)
	rows := s.Freeze() // the plan requires the same rows in every epoch, even if s is weighted
	cfg := rows.groupConfig(groups.Buckets, maxTokens)
	// PadMultiple rounds the lengths up, which changes the buckets. So record it in the plan's cache key (Version), and
	// in checkpoints (addProperty).
	rounding := ""
	if multiple := cfg.Options.PadMultiple; multiple > 1 {
		rounding = fmt.Sprintf(" in multiples of %d", multiple)
	}
	cfg.Version += rounding
	buckets, err := rows.planGroups(cfg)
	if err != nil {
		return nil, err
	}
	buckets.addProperty("%d buckets of %d tokens%s (%08x)", buckets.numSamples, maxTokens, rounding, buckets.plan.Checksum())
	return buckets, nil
}

// BucketLayout reports whether the samples are buckets, and whether neighboring buckets have similar lengths.
func (s *Set) BucketLayout() (hasBuckets, sortedByLength bool) { return s.isBucketed, s.sortedByLength }

// expandBuckets returns a copy of step in which each bucket index is replaced with the indices of the bucket's rows.
// The Groups field of the result holds the bucket boundaries, such as [0, 2, 5] for buckets of 2 and 3 rows.
func (r *Reader) expandBuckets(ctx context.Context, step batch.Step) (batch.Step, error) {
	expanded := batch.Step{Epoch: step.Epoch, Index: step.Index, Groups: []int{0}}
	for k, bucket := range step.Samples {
		start := len(expanded.Samples)
		var err error
		expanded.Samples, err = r.appendBucketRows(ctx, expanded.Samples, bucket)
		if err != nil {
			return step, err
		}
		end := len(expanded.Samples)
		expanded.Groups = append(expanded.Groups, end)
		// A step may end with duplicate buckets that even out the ranks. All rows of such a bucket count as padding.
		if isDuplicate := k >= step.Rows(); isDuplicate {
			expanded.Padded += end - start
		}
	}
	return expanded, nil
}

// appendBucketRows appends the dataset-wide indices of the rows in bucket to rows and returns the extended slice.
func (r *Reader) appendBucketRows(ctx context.Context, rows []int, bucket int) ([]int, error) {
	bucketed, bucketInSource := r.set.resolveSample(bucket)
	members, err := bucketed.plan.Group(ctx, bucketInSource)
	if err != nil {
		return nil, err
	}
	// The plan numbers rows within one source, but batches use r.rows, which joins all sources end to end.
	source := slices.Index(r.rows.children, bucketed.child)
	sourceStart := r.rows.childStarts[source]
	for _, member := range members {
		rows = append(rows, sourceStart+member.Document)
	}
	return rows, nil
}
