package batch_test

import (
	"encoding/json"
	"fmt"
	"iter"
	"math"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/testsupport/stagetest"
)

// sequentialSamples returns a Plan.Samples function with n samples per epoch. The sample at position k has the value
// 1000*epoch + k.
func sequentialSamples(n int) func(epoch, skip int) iter.Seq[int] {
	return func(epoch, skip int) iter.Seq[int] {
		return func(yield func(int) bool) {
			for k := skip; k < n && yield(1000*epoch+k); k++ {
			}
		}
	}
}

// referenceEpoch is a simple reference implementation of Plan.Epoch. It collects all samples of the epoch, splits
// them into batches, and drops the first skip batches.
func referenceEpoch(s batch.Plan, epoch, skip int) []batch.Step {
	samples := slices.Collect(s.Samples(epoch, 0))
	var steps []batch.Step
	for i := 0; i < len(samples); i += s.Size {
		step := batch.Step{Epoch: epoch, Index: len(steps)}
		for k := i; k < min(i+s.Size, len(samples)); k++ {
			step.Samples = append(step.Samples, samples[k])
			if k >= len(samples)-s.Padded {
				step.Padded++
			}
		}
		if len(step.Samples) == s.Size || !s.DropLast {
			steps = append(steps, step)
		}
	}
	return steps[min(skip, len(steps)):]
}

func TestPlanSplitsEpochIntoSteps(t *testing.T) {
	type steps = []batch.Step
	for _, tt := range []struct {
		name string
		batch.Plan
		skip int
		want steps
	}{
		{"even", batch.Plan{Samples: sequentialSamples(4), Size: 2}, 0, steps{{0, 0, []int{0, 1}, 0, nil}, {0, 1, []int{2, 3}, 0, nil}}},
		{"short", batch.Plan{Samples: sequentialSamples(5), Size: 2}, 1, steps{{0, 1, []int{2, 3}, 0, nil}, {0, 2, []int{4}, 0, nil}}},
		{"dropped", batch.Plan{Samples: sequentialSamples(5), Size: 2, DropLast: true}, 1, steps{{0, 1, []int{2, 3}, 0, nil}}},
		{"padded", batch.Plan{Samples: sequentialSamples(4), Size: 2, Padded: 1}, 0, steps{{0, 0, []int{0, 1}, 0, nil}, {0, 1, []int{2, 3}, 1, nil}}},
		{"a short step is all padding", batch.Plan{Samples: sequentialSamples(3), Size: 2, Padded: 1}, 0, steps{{0, 0, []int{0, 1}, 0, nil}, {0, 1, []int{2}, 1, nil}}},
		{"and some of the step before", batch.Plan{Samples: sequentialSamples(5), Size: 2, Padded: 2}, 1, steps{{0, 1, []int{2, 3}, 1, nil}, {0, 2, []int{4}, 1, nil}}},
		{"the padding is dropped", batch.Plan{Samples: sequentialSamples(5), Size: 2, Padded: 1, DropLast: true}, 1, steps{{0, 1, []int{2, 3}, 0, nil}}},
		{"more padding than steps", batch.Plan{Samples: sequentialSamples(3), Size: 2, Padded: 9}, 0, steps{{0, 0, []int{0, 1}, 2, nil}, {0, 1, []int{2}, 1, nil}}},
		{"skip to the end", batch.Plan{Samples: sequentialSamples(4), Size: 2}, 2, nil},
		{"skip beyond any end", batch.Plan{Samples: sequentialSamples(4), Size: 4}, math.MaxInt, nil},
		{"size beyond the order", batch.Plan{Samples: sequentialSamples(2), Size: math.MaxInt, Padded: 1}, 0, steps{{0, 0, []int{0, 1}, 1, nil}}},
		{"nothing", batch.Plan{Samples: sequentialSamples(0), Size: 2, Padded: 1}, 0, nil},
	} {
		t.Run(tt.name, func(t *testing.T) {
			got := slices.Collect(tt.Plan.Epoch(0, tt.skip))
			if !reflect.DeepEqual(got, tt.want) {
				t.Errorf("steps %v, want %v", got, tt.want)
			}
		})
	}
}

// Plan yields the same batches as PyTorch 2.6.0's BatchSampler over SequentialSampler(range(n)), as recorded in
// testdata/batch_sampler.json.
func TestPlanMatchesPyTorchBatchSampler(t *testing.T) {
	text, err := os.ReadFile("testdata/batch_sampler.json")
	if err != nil {
		t.Fatal(err)
	}
	var cases []struct {
		N        int     `json:"n"`
		Size     int     `json:"batch_size"`
		DropLast bool    `json:"drop_last"`
		Len      int     `json:"len"`
		Batches  [][]int `json:"batches"`
	}
	if err := json.Unmarshal(text, &cases); err != nil {
		t.Fatal(err)
	}
	if len(cases) != 40 {
		t.Fatalf("%d cases, want 40", len(cases))
	}
	for _, tt := range cases {
		got := [][]int{}
		plan := batch.Plan{Samples: sequentialSamples(tt.N), Len: tt.N, Size: tt.Size, DropLast: tt.DropLast}
		for step := range plan.Epoch(0, 0) {
			got = append(got, step.Samples)
		}
		if plan.Steps() != tt.Len || !reflect.DeepEqual(got, tt.Batches) {
			t.Errorf("%d samples, batches of %d, drop last %v: %v, want %v", tt.N, tt.Size, tt.DropLast, got, tt.Batches)
		}
	}
}

func TestPlanStepCountMatchesEpochLength(t *testing.T) {
	for _, size := range []int{1, 3, 4, math.MaxInt} {
		for n := range 10 {
			for _, plan := range []batch.Plan{{}, {Len: n}, {DropLast: true}, {Padded: 1}} {
				plan.Samples, plan.Size = sequentialSamples(n), size
				if got, want := plan.Steps(), len(slices.Collect(plan.Epoch(0, 0))); got != want {
					t.Errorf("%d samples, %+v: Steps is %d, want %d", n, plan, got, want)
				}
			}
		}
	}
}

func TestStepCountOfInfiniteOrInvalidPlan(t *testing.T) {
	endless := func(_, _ int) iter.Seq[int] {
		return func(yield func(int) bool) {
			for yield(0) {
			}
		}
	}
	if got := (batch.Plan{Samples: endless, Len: 10, Size: 4}).Steps(); got != 3 {
		t.Errorf("Steps is %d for a Len of 10, want 3", got)
	}
	if got := (batch.Plan{Size: 4}).Steps(); got != 0 {
		t.Errorf("Steps is %d without samples", got)
	}
	checkPanics(t, "invalid Plan.Size 0", func() { batch.Plan{Len: 10}.Steps() })
	checkPanics(t, "invalid Plan.Len -1", func() { batch.Plan{Len: -1, Size: 4}.Steps() })
	if !testing.Short() {
		checkPanics(t, "set Plan.Len", func() { batch.Plan{Samples: endless, Size: 4}.Steps() })
	}
}

func TestPlanSeek(t *testing.T) {
	for _, s := range []batch.Plan{
		{Samples: sequentialSamples(11), Size: 3},
		{Samples: sequentialSamples(11), Size: 3, Padded: 1},
		{Samples: sequentialSamples(11), Size: 3, Padded: 5, DropLast: true},
	} {
		stagetest.Seek(t, s.Epoch, 0, 1, 7)
	}
}

// When Plan.Group is set, each index is expanded into the samples of that group. In this test, group g contains g
// samples.
func TestPlanExpandsGroups(t *testing.T) {
	members := func(epoch int) func(group int) []int {
		return func(group int) (samples []int) {
			for k := range group {
				samples = append(samples, 1000*epoch+10*group+k)
			}
			return samples
		}
	}
	p := batch.Plan{Samples: func(_, skip int) iter.Seq[int] { return sequentialSamples(5)(0, skip) }, Size: 2, Padded: 2, Group: members}
	want := []batch.Step{
		{3, 0, []int{3010}, 0, []int{0, 0, 1}},
		{3, 1, []int{3020, 3021, 3030, 3031, 3032}, 3, []int{0, 2, 5}},
		{3, 2, []int{3040, 3041, 3042, 3043}, 4, []int{0, 4}},
	}
	if got := slices.Collect(p.Epoch(3, 0)); !reflect.DeepEqual(got, want) {
		t.Errorf("steps %v, want %v", got, want)
	}
	stagetest.Seek(t, p.Epoch, 0, 3)
}

func FuzzPlan(f *testing.F) {
	f.Add(uint8(10), uint8(3), uint8(1), uint8(0), false)
	f.Add(uint8(11), uint8(4), uint8(5), uint8(2), true)
	f.Add(uint8(0), uint8(1), uint8(0), uint8(1), false)
	f.Add(uint8(255), uint8(255), uint8(255), uint8(0), true)
	f.Fuzz(func(t *testing.T, n, size, padded, skip uint8, drop bool) {
		s := batch.Plan{Samples: sequentialSamples(int(n)), Size: int(size) + 1, Padded: int(padded), DropLast: drop}
		got, want := slices.Collect(s.Epoch(3, int(skip))), referenceEpoch(s, 3, int(skip))
		if len(got) != len(want) || len(got) > 0 && !reflect.DeepEqual(got, want) {
			t.Errorf("steps %v, want %v", got, want)
		}
	})
}

// Epoch consumes its samples lazily. It reads only Plan.Padded samples beyond the current batch, which is enough to
// determine whether the batch contains padding.
func TestPlanReadsSamplesLazily(t *testing.T) {
	for _, padded := range []int{0, 1, 4} {
		read := 0
		s := batch.Plan{Size: 3, Padded: padded, Samples: func(epoch, skip int) iter.Seq[int] {
			return func(yield func(int) bool) {
				for read = 1; yield(read); read++ {
				}
			}
		}}
		for range s.Epoch(0, 0) {
			break
		}
		if read != 3+padded {
			t.Errorf("padding of %d: Epoch read %d samples for a first step of 3, want %d", padded, read, 3+padded)
		}
	}
}

// Changing a step's samples or appending to them doesn't affect later steps.
func TestStepsDoNotShareSampleSlices(t *testing.T) {
	s := batch.Plan{Samples: sequentialSamples(10), Size: 3, Padded: 2}
	var got []batch.Step
	for step := range s.Epoch(0, 0) {
		got = append(got, batch.Step{Epoch: step.Epoch, Index: step.Index, Samples: slices.Clone(step.Samples), Padded: step.Padded})
		clear(append(step.Samples, 77)[:len(step.Samples)])
	}
	if want := referenceEpoch(s, 0, 0); !reflect.DeepEqual(got, want) {
		t.Errorf("steps %v, want %v", got, want)
	}
}

func TestPlanPanicsOnInvalidArguments(t *testing.T) {
	for _, tt := range []struct {
		batch.Plan
		skip int
		want string
	}{
		{batch.Plan{}, 0, "batch: invalid Plan.Size 0: must be at least 1"},
		{batch.Plan{Size: -1}, 0, "batch: invalid Plan.Size -1: must be at least 1"},
		{batch.Plan{Size: 1, Padded: -1}, 0, "batch: invalid Plan.Padded -1: must not be negative"},
		{batch.Plan{Size: 1}, -1, "batch: invalid skip -1: must not be negative"},
	} {
		checkPanics(t, tt.want, func() { tt.Plan.Epoch(0, tt.skip) })
	}
}

func checkPanics(t *testing.T, want string, f func()) {
	t.Helper()
	defer func() {
		t.Helper()
		if p := recover(); p == nil || !strings.Contains(fmt.Sprint(p), want) {
			t.Errorf("panic %v, want %q", p, want)
		}
	}()
	f()
}

func TestStepRowsExcludesPadding(t *testing.T) {
	if got := (batch.Step{Samples: []int{4, 5, 4}, Padded: 1}).Rows(); got != 2 {
		t.Errorf("Rows() = %d, want 2", got)
	}
}

// BenchmarkPlan measures the cost of producing one step of 128 samples, with a plain slice copy as the baseline.
func BenchmarkPlan(b *testing.B) {
	const size = 128
	endless := func(epoch, skip int) iter.Seq[int] {
		return func(yield func(int) bool) {
			for k := skip; yield(k); k++ {
			}
		}
	}
	b.Run("epoch", func(b *testing.B) {
		b.ReportAllocs()
		b.SetBytes(8 * size)
		for range (batch.Plan{Samples: endless, Size: size}).Epoch(0, 0) {
			if !b.Loop() {
				break
			}
		}
	})
	b.Run("copy", func(b *testing.B) {
		b.ReportAllocs()
		b.SetBytes(8 * size)
		list := slices.Collect(sequentialSamples(size)(0, 0))
		for b.Loop() {
			sink = slices.Clone(list)
		}
	})
}

var sink []int
