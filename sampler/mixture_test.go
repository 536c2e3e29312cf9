package sampler_test

import (
	"math"
	"slices"
	"testing"

	"github.com/shardfeed/shardfeed/sampler"
)

// locateSample converts a mixture's sample index to a dataset index and a row within that dataset.
func locateSample(datasets []sampler.Dataset, sample int) (dataset, row int) {
	for sample >= datasets[dataset].Rows {
		sample -= datasets[dataset].Rows
		dataset++
	}
	return dataset, sample
}

// In every prefix of an epoch, the number of samples from each dataset is proportional to its weight, up to rounding.
func TestMixtureProportionsAreExact(t *testing.T) {
	for _, weights := range [][]int{
		{1}, {1, 1}, {7, 2, 1}, {70, 20, 10}, {99, 1}, {1, 0, 1, 1}, {90, 2, 2, 2, 2, 2}, {1, 1, 1, 1, 1, 1, 1},
		{333, 333, 334}, {4999, 5001}, {1, 2, 3, 5, 8, 13, 21, 34, 55, 89}, {60_001, 1, 17, 4, 4, 2000}, {20_011, 19_997, 19_993, 1},
	} {
		for _, rows := range []int{1, 3, 100, 3001}[:fullOrShort(4, 3)] {
			datasets, sum := make([]sampler.Dataset, len(weights)), 0
			for i, w := range weights {
				datasets[i] = sampler.Dataset{Rows: rows + i, Weight: w}
				sum += w
			}
			order := must(sampler.Mixture(datasets...))
			for epoch := range 3 {
				count := make([]int, len(weights))
				for pos, sample := range epochSamples(order, 1, epoch) {
					from, _ := locateSample(datasets, sample)
					count[from]++
					for i, w := range weights {
						if share := float64(pos+1) * float64(w) / float64(sum); math.Abs(float64(count[i])-share) >= 1 {
							t.Fatalf("weights %v, %d rows, epoch %d: %d of the first %d samples are from data set %d, want %.2f", weights, rows, epoch, count[i], pos+1, i, share)
						}
					}
				}
			}
		}
	}
}

// Each dataset in a mixture keeps its position between epochs, and is read to the end before it restarts. Datasets of
// the same size are shuffled differently.
func TestMixtureContinuesAcrossEpochs(t *testing.T) {
	datasets := []sampler.Dataset{
		{Rows: 10, Weight: 3, Order: sampler.Sequential(10)},
		{Rows: 2000, Weight: 4},
		{Rows: 700},
		{Rows: 2000, Weight: 4},
		{Rows: 100, Weight: 1, Order: must(sampler.Exclude(sampler.Torch(100), []int{17, 99}))},
	}
	order := must(sampler.Mixture(datasets...))
	if want := 10 + 2000 + 2000 + 98; order.Len() != want {
		t.Errorf("an epoch has %d samples, want %d", order.Len(), want)
	}
	read, mixes := make([][]int, len(datasets)), map[string]bool{}
	for epoch := range 12 {
		var mix []byte
		for _, sample := range epochSamples(order, 5, epoch) {
			from, own := locateSample(datasets, sample)
			read[from] = append(read[from], own)
			mix = append(mix, byte(from))
		}
		mixes[string(mix)] = true
	}
	if len(mixes) != 12 {
		t.Errorf("12 epochs have %d different mixes", len(mixes))
	}
	for i, d := range datasets {
		if d.Weight == 0 {
			if read[i] != nil {
				t.Errorf("data set %d has no weight, but %d samples are read", i, len(read[i]))
			}
			continue
		}
		n := d.Rows
		if d.Order != nil {
			n = d.Order.Len()
		}
		var last []int
		for turn := range slices.Chunk(read[i], n) {
			if i == 0 && !slices.IsSorted(turn) || i > 0 && slices.Equal(turn, last) {
				t.Errorf("data set %d is read in the order %v", i, turn)
			}
			sorted := slices.Sorted(slices.Values(turn))
			if len(slices.Compact(sorted)) != len(turn) || i == 4 && slices.Contains(turn, 17) {
				t.Errorf("data set %d has a sample twice, or one that is excluded: %v", i, turn)
			}
			last = turn
		}
	}
	if slices.Equal(read[1][:2000], read[3][:2000]) {
		t.Error("two data sets have the same order")
	}
}

// With weights of 19 and 1, the sample from the rare dataset is equally likely to appear at any position in each
// block of 20 samples.
func TestMixturePlacesRareSamplesUniformly(t *testing.T) {
	order := must(sampler.Mixture(sampler.Dataset{Rows: 5000, Weight: 19}, sampler.Dataset{Rows: 5000, Weight: 1}))
	var places [20]int
	total := 0
	for epoch := range 40 {
		for pos, sample := range epochSamples(order, 1, epoch)[:4100] { // the sequence of datasets repeats after this prefix
			if sample >= 5000 {
				places[pos%20]++
				total++
			}
		}
	}
	for place, n := range places { // within 5 standard deviations
		if want := float64(total) / 20; math.Abs(float64(n)-want) > 5*math.Sqrt(want) {
			t.Errorf("%d of %d samples are at place %d, want %.0f", n, total, place, want)
		}
	}
}

func TestMixtureErrors(t *testing.T) {
	type sets = []sampler.Dataset
	for want, datasets := range map[string]sets{
		"sampler: at least one dataset in the mixture must have a positive weight":                                                          {{Rows: 5}},
		"sampler: dataset 1 of the mixture has a negative row count or weight (5 rows, weight -1)":                                          {{Rows: 1, Weight: 1}, {Rows: 5, Weight: -1}},
		"sampler: dataset 0 of the mixture has a negative row count or weight (-5 rows, weight 1)":                                          {{Rows: -5, Weight: 1}},
		"sampler: dataset 0 of the mixture has no samples; set its weight to 0":                                                             {{Weight: 1}},
		"sampler: the sum of the mixture weights exceeds 137438953472; use smaller weights, such as 70 and 30":                              {{Rows: 1, Weight: math.MaxInt}, {Rows: 1, Weight: math.MaxInt - 1}},
		"sampler: the total number of samples in the mixture overflows int":                                                                 {{Rows: math.MaxInt, Weight: 1}, {Rows: 1, Weight: 1}},
		"sampler: dataset 1 of the mixture: sample 3 is out of range for 3 rows; Dataset.Order must only return indices below Dataset.Rows": nil,
	} {
		if datasets == nil {
			order := must(sampler.Mixture(sampler.Dataset{Rows: 9, Weight: 1}, sampler.Dataset{Rows: 3, Weight: 1, Order: sampler.Sequential(4)}))
			if p := recoverPanic(func() { epochSamples(order, 0, 0) }); p != want {
				t.Errorf("panics with %v, want %s", p, want)
			}
			continue
		}
		if order, err := sampler.Mixture(datasets...); err == nil || err.Error() != want || order != nil {
			t.Errorf("%v: %v, %v, want %q", datasets, order, err, want)
		}
	}
}
