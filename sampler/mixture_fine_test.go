package sampler_test

import (
	"math"
	"testing"

	"github.com/shardfeed/shardfeed/sampler"
)

// With weights too large for rounds, each dataset has its share at every position of a run, even if that is less than
// one sample per epoch, and no sample is repeated before its dataset has been read completely.
func TestMixtureWithLargeWeights(t *testing.T) {
	const rows, length = 1000, 10_000
	weights := []int{700_001, 300_000, 17}
	var datasets []sampler.Dataset
	for _, weight := range weights {
		datasets = append(datasets, sampler.Dataset{Rows: rows, Weight: weight})
	}
	order := must(sampler.MixtureN(length, datasets...))
	drawn, reads := make([]int, len(weights)), map[int]int{}
	for epoch := range 30 {
		for pos, sample := range epochSamples(order, 3, epoch) {
			source := sample / rows
			if want := drawn[source] / rows; reads[sample] != want {
				t.Fatalf("epoch %d, position %d: sample %d was read %d times before, want %d", epoch, pos, sample, reads[sample], want)
			}
			reads[sample]++
			drawn[source]++
			for i, weight := range weights {
				if want := float64(epoch*length+pos+1) * float64(weight) / 1_000_018; math.Abs(float64(drawn[i])-want) > 1 {
					t.Fatalf("epoch %d, position %d: dataset %d has given %d samples, want %.1f", epoch, pos, i, drawn[i], want)
				}
			}
		}
	}
}
