package engine_test

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/engine"
	"github.com/shardfeed/shardfeed/sampler"
)

// sourcesOfIDs returns n datasets or streams of 1,000 rows, whose column id counts from 1,000 times their index.
func sourcesOfIDs(t *testing.T, n int, isStream bool) (sources []engine.Dataset) {
	for source := range n {
		var lines []string
		for row := range 1000 {
			lines = append(lines, fmt.Sprintf(`{"id": %d}`, 1000*source+row))
		}
		sources = append(sources, filesOrStream(writeRowsAsJSON(t, lines...), isStream))
	}
	return sources
}

// readIDsFrom resumes p from a cursor, and returns the ids of the next steps and the cursor after them.
func readIDsFrom(t *testing.T, p *engine.Pipeline, from sampler.Cursor, steps int) (ids []int64, at sampler.Cursor) {
	t.Helper()
	epoch, skip, err := p.Resume(from)
	if err != nil {
		t.Fatal(err)
	}
	for b, err := range p.Epochs(t.Context(), epoch, skip, math.MaxInt) {
		if err != nil {
			t.Fatal(err)
		}
		ids = batch.Append(ids, b.Column("id"))
		if steps--; steps == 0 {
			return ids, p.Cursor(b.Step)
		}
	}
	t.Fatalf("the run ended %d steps early", steps)
	return nil, at
}

func TestTinyWeightGetsItsShare(t *testing.T) {
	for _, c := range []struct {
		order    string
		isStream bool
	}{{}, {order: "streaming"}, {order: "streaming:auto"}, {isStream: true}} {
		sources := sourcesOfIDs(t, 3, c.isStream)
		for _, tiny := range []float64{1e-5, 2e-9} {
			// An epoch is too short for even one row of the last source.
			mixture := engine.Mix(sources, []float64{0.7, 0.3, tiny}, 20_000)
			ids, _ := readIDsFrom(t, openDataset(t, mixture, engine.Config{GlobalBatch: 2000, Order: c.order}), sampler.Cursor{}, 100)
			drawn := make([]float64, 3)
			for _, id := range ids {
				drawn[id/1000]++
			}
			if want := float64(len(ids)) * tiny; math.Abs(drawn[2]-want) > 1 || math.Abs(drawn[1]/drawn[0]-3.0/7) > 1e-3 {
				t.Errorf("%+v, weight %v: the sources gave %v rows, want 70%%, 30%% and %.1f rows", c, tiny, drawn, want)
			}
		}
	}
}

func TestShareTooSmallToDraw(t *testing.T) {
	for _, isStream := range []bool{false, true} {
		sources, cfg := sourcesOfIDs(t, 2, isStream), engine.Config{GlobalBatch: 8}
		_, err := engine.Mix(sources, []float64{1, 1e-12}, 80).Open(t.Context(), cfg)
		if err == nil || !strings.Contains(err.Error(), "source 1") || !strings.Contains(err.Error(), "raise its weight, or set it to 0") {
			t.Errorf("stream %t: Open = %v, want an error about the weight of source 1", isStream, err)
		}
		for _, weight := range []float64{1e-9, 0} {
			ids, _ := readIDsFrom(t, openDataset(t, engine.Mix(sources, []float64{1, weight}, 80), cfg), sampler.Cursor{}, 10)
			if len(ids) != 80 || slices.Max(ids) >= 1000 {
				t.Errorf("stream %t, weight %v: the ids are %v, want 80 of the first source", isStream, weight, ids)
			}
		}
	}
}

// A released state of a mixture whose share was wrong needs AllowChanges, and then repeats no row. Later states of that
// mixture resume exactly.
func TestResumeWithTinyWeight(t *testing.T) {
	for _, isStream := range []bool{false, true} {
		sources, cfg := sourcesOfIDs(t, 2, isStream), engine.Config{GlobalBatch: 8}
		mixture := engine.Mix(sources, []float64{1, 1e-6}, 800)
		// These are the weights to which v0.12.0 rounded those of mixture.
		before, released := readIDsFrom(t, openDataset(t, engine.Mix(sources, []float64{65535, 1}, 800), cfg), sampler.Cursor{}, 10)
		released = withoutFingerprint(released)
		if _, _, err := openDataset(t, mixture, cfg).Resume(released); err == nil || !strings.Contains(err.Error(), "now gets its share") {
			t.Errorf("stream %t: Resume = %v, want an error about the corrected share", isStream, err)
		}
		allowing := cfg
		allowing.AllowChanges, allowing.Warn = true, func(string) {}
		all, _ := readIDsFrom(t, openDataset(t, mixture, allowing), released, 20)
		first, saved := readIDsFrom(t, openDataset(t, mixture, allowing), released, 10)
		rest, _ := readIDsFrom(t, openDataset(t, mixture, cfg), saved, 10)
		if !slices.Equal(slices.Concat(first, rest), all) {
			t.Errorf("stream %t: the resumed run reads %v and %v, want %v", isStream, first, rest, all)
		}
		if distinct := slices.Compact(slices.Sorted(slices.Values(slices.Concat(before, all)))); len(distinct) != 240 {
			t.Errorf("stream %t: the run has read %d distinct rows, want 240", isStream, len(distinct))
		}
	}
}

// The smallest share of v0.12.0 was about 1.526e-5. A mixture keeps its order unless that is off by more than 1%.
func TestOrderChangesOnlyIfShareWasMissed(t *testing.T) {
	sources := sourcesOfIDs(t, 2, false)
	for weight, wantChange := range map[float64]bool{1.52e-5: false, 1.5e-5: true} {
		p := openDataset(t, engine.Mix(sources, []float64{1, weight}, 1<<16), engine.Config{GlobalBatch: 8})
		if _, _, err := p.Resume(withoutFingerprint(p.Cursor(batch.Step{}))); (err != nil) != wantChange {
			t.Errorf("weight %v: Resume = %v, want an error: %t", weight, err, wantChange)
		}
	}
}

// An epoch of these mixtures is too short for one row of the last source, whose weight needs no finer fraction.
func TestSourceWithLessThanOneRowPerEpochGetsItsShare(t *testing.T) {
	sources := sourcesOfIDs(t, 3, false)
	for name, c := range map[string]struct {
		mixture engine.Dataset
		want    float64 // the rows of the last source in 400,000
	}{
		"tiny weight": {engine.Mix(sources, []float64{0.7, 0.3, 2e-5}, 20_000), 8},
		"short epoch": {engine.Mix(sources, []float64{0.5, 0.4998, 0.0002}, 2000), 80},
		"nested":      {engine.Mix([]engine.Dataset{sources[0], engine.Mix(sources[1:], []float64{99, 1}, 10)}, []float64{1, 1}, 20_000), 2000},
	} {
		for _, order := range []string{"shuffled", "sequential", "streaming"} {
			ids, _ := readIDsFrom(t, openDataset(t, c.mixture, engine.Config{GlobalBatch: 2000, Order: order}), sampler.Cursor{}, 200)
			drawn := len(slices.DeleteFunc(ids, func(id int64) bool { return id < 2000 }))
			if math.Abs(float64(drawn)-c.want) > 1+c.want/100 {
				t.Errorf("%s, order %s: the last source gave %d rows, want %v", name, order, drawn, c.want)
			}
		}
	}
}

// A released state needs AllowChanges only if its order missed the share.
func TestResumeWithLessThanOneRowPerEpoch(t *testing.T) {
	sources := sourcesOfIDs(t, 3, false)
	mixture := engine.Mix(sources, []float64{50, 49, 1}, 16)
	own := func(seed int) engine.Dataset { return seededData{rows: 100, seed: seed}.dataset() }
	for name, c := range map[string]struct {
		data        engine.Dataset
		order       string
		isCorrected bool
	}{
		"shuffled":          {mixture, "shuffled", true},
		"streaming":         {mixture, "streaming", false},
		"fixed draw":        {mixture.Select([]int{0, 1, 2, 3, 4, 5, 6, 7}), "shuffled", false},
		"without files":     {engine.Mix([]engine.Dataset{own(1), own(2), own(3)}, []float64{50, 49, 1}, 16), "shuffled", true},
		"one row per epoch": {engine.Mix(sources, []float64{8, 7, 1}, 16), "shuffled", false},
		"one and a half":    {engine.Mix(sources, []float64{16, 13, 3}, 16), "shuffled", true},
	} {
		cfg := engine.Config{GlobalBatch: 8, Order: c.order}
		all, _ := readIDsFrom(t, openDataset(t, c.data, cfg), sampler.Cursor{}, 43)
		_, saved := readIDsFrom(t, openDataset(t, c.data, cfg), sampler.Cursor{}, 3)
		if rest, _ := readIDsFrom(t, openDataset(t, c.data, cfg), saved, 40); !slices.Equal(rest, all[24:]) {
			t.Errorf("%s: the resumed run reads %v, want %v", name, rest, all[24:])
		}
		_, _, err := openDataset(t, c.data, cfg).Resume(withoutFingerprint(saved))
		if (err != nil) != c.isCorrected || err != nil && !strings.Contains(err.Error(), "now gets its share") {
			t.Errorf("%s: Resume = %v, want an error about the corrected share: %t", name, err, c.isCorrected)
		}
	}
}

func TestFractionalShareIsDrawnAcrossEpochs(t *testing.T) {
	sources := sourcesOfIDs(t, 3, false)
	for _, rowsPerEpoch := range []float64{1.5, 2.25, 20.5} {
		mixture := engine.Mix(sources, []float64{100, 100 - rowsPerEpoch, rowsPerEpoch}, 200)
		for _, order := range []string{"shuffled", "sequential", "streaming"} {
			ids, _ := readIDsFrom(t, openDataset(t, mixture, engine.Config{GlobalBatch: 200, Order: order}), sampler.Cursor{}, 40)
			drawn := len(slices.DeleteFunc(ids, func(id int64) bool { return id < 2000 }))
			if want := 40 * rowsPerEpoch; math.Abs(float64(drawn)-want) > 1 {
				t.Errorf("%v rows per epoch, order %s: the last source gave %d rows, want %v", rowsPerEpoch, order, drawn, want)
			}
		}
	}
}

// v0.13.0 drew the share of 1.5 rows as a whole number in every epoch. Its states need AllowChanges, and the states that
// the continued run saves do not.
func TestResumeWithRoundedShare(t *testing.T) {
	sources := sourcesOfIDs(t, 3, false)
	mixture := engine.Mix(sources[1:], []float64{29, 3}, 16)
	toReleased := strings.NewReplacer("1900545×", "29×", "196608×", "3×")
	for name, data := range map[string]engine.Dataset{
		"mixture":        mixture,
		"nested mixture": engine.Mix([]engine.Dataset{sources[0], mixture}, []float64{1, 1}, 16),
		"concatenation":  engine.Concat(sources[0], mixture),
	} {
		cfg := engine.Config{GlobalBatch: 8}
		_, released := readIDsFrom(t, openDataset(t, data, cfg), sampler.Cursor{}, 3)
		released.Order = toReleased.Replace(released.Order)
		_, _, err := openDataset(t, data, cfg).Resume(released)
		if err == nil || !strings.Contains(err.Error(), "now gets its share") || !strings.Contains(err.Error(), "AllowChanges") {
			t.Errorf("%s: Resume = %v, want an error about the corrected share", name, err)
		}
		allowing := cfg
		allowing.AllowChanges, allowing.Warn = true, func(string) {}
		all, _ := readIDsFrom(t, openDataset(t, data, allowing), released, 10)
		first, saved := readIDsFrom(t, openDataset(t, data, allowing), released, 5)
		rest, _ := readIDsFrom(t, openDataset(t, data, cfg), saved, 5)
		if !slices.Equal(slices.Concat(first, rest), all) {
			t.Errorf("%s: the resumed run reads %v and %v, want %v", name, first, rest, all)
		}
	}
}
