package cache

import (
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/rows/partial"
	"github.com/shardfeed/shardfeed/internal/storage/mapped"
)

// When a shard is missing, every SampleError from a read must report the sample's index in the full dataset, not its
// index among the remaining shards.
func TestSparseReaderRemapsSampleIndexesInErrors(t *testing.T) {
	g := &sparseReader{shards: mapped.NewSubtables([]int{10, 10}), firstRows: []int{-1, 0}}
	step := batch.Step{Samples: []int{11, 12}}
	_, err := g.readRemapped(step, func(inner batch.Step) (*batch.Batch, error) {
		attempt := partial.Attempt{Samples: inner.Samples, Others: []error{&batch.SampleError{Sample: 2}}}
		return nil, partial.Attach[batch.SampleError](&batch.SampleError{Sample: 1}, attempt)
	})
	attempt := partial.Take[batch.SampleError](err)
	if !attempt.Describes(step.Samples) || len(attempt.Others) != 1 {
		t.Fatalf("got %v, want one more failure for samples %v", attempt, step.Samples)
	}
	if err.(*batch.SampleError).Sample != 11 || attempt.Others[0].(*batch.SampleError).Sample != 12 {
		t.Errorf("got %v and %v, want samples 11 and 12", err, attempt.Others)
	}
}
