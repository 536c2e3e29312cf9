package gomlx_test

import (
	"context"
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"

	"github.com/gomlx/compute"
	. "github.com/gomlx/gomlx/core/graph"
	"github.com/gomlx/gomlx/core/tensors"
	"github.com/gomlx/gomlx/ml/layers"
	"github.com/gomlx/gomlx/ml/model"
	"github.com/gomlx/gomlx/ml/train"
	"github.com/gomlx/gomlx/ml/train/loss"
	"github.com/gomlx/gomlx/ml/train/metric"
	"github.com/gomlx/gomlx/ml/train/optimizer"

	"github.com/shardfeed/shardfeed/adapters/gomlx"
	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/loader"
	"github.com/shardfeed/shardfeed/sampler"
)

// newIndexDataset returns a Dataset whose "id" column contains the index of each sample.
func newIndexDataset(dist sampler.Distributed) *gomlx.Dataset {
	read := func(_ context.Context, step batch.Step) (*batch.Batch, error) {
		var ids []float32
		var classes, tokens []int32
		var texts [][]int32
		for _, n := range step.Samples {
			ids = append(ids, float32(n))
			classes = append(classes, int32(n%2))
			tokens = append(tokens, 0, 1, int32(n%2))
			texts = append(texts, make([]int32, n))
		}
		return batch.From(step, batch.Values("id", ids), batch.Values("class", classes), batch.Values("tokens", tokens, 3), batch.Ragged("text", texts))
	}
	return &gomlx.Dataset{Epoch: loader.New(dist.Batches(), read, loader.Config{}).Epoch, Inputs: []string{"id"}, Labels: []string{"id"}}
}

// readInputs calls d.Iter once and returns the concatenated inputs of at most n batches.
func readInputs(t *testing.T, d *gomlx.Dataset, n int) (ids []float32) {
	t.Helper()
	for b, err := range d.Iter() {
		if err != nil {
			t.Fatal(err)
		}
		ids = append(ids, b.Inputs[0].Value().([]float32)...)
		if n--; n == 0 {
			break
		}
	}
	return ids
}

var threeStepSampler = sampler.Distributed{Order: sampler.Shuffled(12), Global: 4}

// expectedIDs returns the sample indices that threeStepSampler yields in its first numEpochs epochs.
func expectedIDs(numEpochs int) (ids []float32) {
	for epoch := range numEpochs {
		for sample := range threeStepSampler.Epoch(epoch, 0) {
			ids = append(ids, float32(sample))
		}
	}
	return ids
}

func TestEachIterCallStartsNewEpoch(t *testing.T) {
	d, all := newIndexDataset(threeStepSampler), expectedIDs(3)
	d.Skip = 1
	got := slices.Concat(readInputs(t, d, 9), readInputs(t, d, 1), readInputs(t, d, 9))
	if want := slices.Concat(all[4:16], all[24:]); !slices.Equal(got, want) || d.Next != 3 {
		t.Errorf("%v and then epoch %d, want %v and 3", got, d.Next, want)
	}
}

func TestEndlessDatasetResumesFromAnyStep(t *testing.T) {
	for stop := 1; stop < 9; stop++ {
		first, resumed := newIndexDataset(threeStepSampler), newIndexDataset(threeStepSampler)
		first.Endless, resumed.Endless = true, true
		if _, ok := first.Last(); ok {
			t.Fatal("there is a last step before the first")
		}
		head := readInputs(t, first, stop)
		step, _ := first.Last()
		at, err := threeStepSampler.Resume(threeStepSampler.Cursor(step.Epoch, step.Index+1))
		if err != nil {
			t.Fatal(err)
		}
		resumed.Next, resumed.Skip = at.Epoch, at.Step
		for _, d := range []*gomlx.Dataset{first, resumed} {
			if got := slices.Concat(head, readInputs(t, d, 9-stop)); !slices.Equal(got, expectedIDs(3)) {
				t.Errorf("with a stop after %d steps: %v, want %v", stop, got, expectedIDs(3))
			}
		}
	}
}

func TestRunStepsAcrossEpochs(t *testing.T) {
	d := newIndexDataset(threeStepSampler)
	d.Endless, d.LabelAxis = true, true
	linear := func(scope *model.Scope, _ any, inputs []*Node) []*Node {
		return []*Node{layers.Dense(scope, InsertAxes(inputs[0], -1), true, 1)}
	}
	loop := train.NewLoop(train.NewTrainer(compute.MustNew(), model.NewStore(), linear, loss.MeanSquaredError, optimizer.Adam().Done(), nil, nil))
	var trained []float32
	loop.OnStep("record", 0, func(*train.Loop, []*tensors.Tensor) error {
		step, _ := d.Last()
		for _, sample := range step.Samples {
			trained = append(trained, float32(sample))
		}
		return nil
	})
	for _, steps := range []int{4, 2, 3} {
		if _, err := loop.RunSteps(d, steps); err != nil {
			t.Fatal(err)
		}
	}
	if !slices.Equal(trained, expectedIDs(3)) {
		t.Errorf("trained on %v, want %v", trained, expectedIDs(3))
	}
}

func TestLabelAndMaskShapes(t *testing.T) {
	for _, c := range []struct {
		labels     []string
		axis, mask bool
		want       string
	}{
		{[]string{"class"}, false, false, "[[4]]"},
		{[]string{"class"}, false, true, "[[4] [4]]"},
		{[]string{"class", "id"}, true, true, "[[4 1] [4] [4]]"},
		{[]string{"tokens"}, false, true, "[[4 3] [4]]"},
		{[]string{"tokens"}, true, true, "[[4 3 1] [4 3]]"},
	} {
		d := newIndexDataset(threeStepSampler)
		d.Labels, d.LabelAxis, d.Mask = c.labels, c.axis, c.mask
		for b, err := range d.Iter() {
			if err != nil {
				t.Fatal(err)
			}
			var got [][]int
			for _, label := range b.Labels {
				got = append(got, label.Shape().Dimensions)
			}
			if fmt.Sprint(got) != c.want || b.Inputs[0].Rank() != 1 {
				t.Errorf("%+v: labels %v, input %v", c, got, b.Inputs[0].Shape())
			}
		}
	}
}

func TestMaskCountsEachSampleOnce(t *testing.T) {
	rows, tokens := 0, 0
	for rank := range 3 {
		d := newIndexDataset(sampler.Distributed{Order: sampler.Shuffled(100), Global: 12, Rank: rank, World: 3})
		d.Labels, d.LabelAxis, d.Mask = []string{"tokens"}, true, true
		for b, err := range d.Iter() {
			if err != nil {
				t.Fatal(err)
			}
			for _, row := range b.Labels[1].Value().([][]bool) {
				rows++
				tokens += strings.Count(fmt.Sprint(row), "true")
			}
		}
	}
	if rows != 102 || tokens != 300 {
		t.Errorf("%d rows with %d true tokens, want 102 with 300", rows, tokens)
	}
}

// The mask excludes padding rows from each GoMLX loss function. In this test, rank 1 reads samples 1 and 3, followed
// by sample 0 as padding.
func TestLossesExcludePadding(t *testing.T) {
	zero := func(_ *model.Scope, _ any, inputs []*Node) []*Node {
		return []*Node{ZerosLike(InsertAxes(inputs[0], -1))}
	}
	id := func(_ *model.Scope, _ any, inputs []*Node) []*Node {
		return []*Node{InsertAxes(inputs[0], -1)}
	}
	idAndZero := func(_ *model.Scope, _ any, inputs []*Node) []*Node {
		id := InsertAxes(inputs[0], -1)
		return []*Node{Concatenate([]*Node{id, ZerosLike(id)}, -1)}
	}
	for _, c := range []struct {
		label string
		axes  int
		model func(*model.Scope, any, []*Node) []*Node
		loss  func(labels, predictions []*Node) *Node
		want  float64
	}{
		{"id", 0, zero, loss.MeanSquaredError, (1 + 9) / 2},
		{"id", 1, zero, loss.MeanSquaredError, (1 + 9) / 2},
		{"id", 2, zero, loss.MeanAbsoluteError, (1 + 3) / 2},
		{"id", 2, zero, loss.MakeHuberLoss(1), (0.5 + 2.5) / 2},
		{"id", 2, zero, loss.MakeAdaptivePowerLoss(2, 2, 1, 1), (1 + 9) / 2},
		{"class", 2, id, loss.BinaryCrossentropyLogits, (math.Log1p(math.Exp(-1)) + math.Log1p(math.Exp(-3))) / 2},
		{"class", 0, idAndZero, loss.SparseCategoricalCrossEntropyLogits, (math.Log1p(math.E) + math.Log1p(math.Exp(3))) / 2},
	} {
		d := newIndexDataset(sampler.Distributed{Order: sampler.Sequential(5), Global: 6, Rank: 1, World: 2})
		d.Labels, d.LabelAxis, d.Mask, d.MaskAxes = []string{c.label}, true, true, c.axes
		metrics, err := train.NewTrainer(compute.MustNew(), model.NewStore(), c.model, c.loss, optimizer.Adam().Done(), nil, nil).Eval(d)
		if err != nil {
			t.Fatal(err)
		}
		if got := float64(metrics[0].Value().(float32)); math.Abs(got-c.want) > 1e-5 {
			t.Errorf("the loss of %s is %v, want %v", c.label, got, c.want)
		}
	}
}

// When Mask is set, a batch that contains only padding is skipped. In this test, rank 1 reads samples 1 and 3, and
// then a batch with only sample 0 as padding.
func TestPaddingOnlyBatchIsSkipped(t *testing.T) {
	d := newIndexDataset(sampler.Distributed{Order: sampler.Sequential(5), Global: 4, Rank: 1, World: 2})
	if got := readInputs(t, d, 9); !slices.Equal(got, []float32{1, 3, 0}) {
		t.Errorf("without Mask: %v, want all rows", got)
	}
	d.Labels, d.LabelAxis, d.Mask = []string{"class"}, true, true
	rightAbove2 := func(_ *model.Scope, _ any, inputs []*Node) []*Node {
		id := InsertAxes(inputs[0], -1)
		return []*Node{Concatenate([]*Node{ZerosLike(id), AddScalar(id, -2)}, -1)}
	}
	accuracy := []metric.Interface{metric.NewSparseCategoricalAccuracy("accuracy", "acc")}
	metrics, err := train.NewTrainer(compute.MustNew(), model.NewStore(), rightAbove2, loss.SparseCategoricalCrossEntropyLogits, optimizer.Adam().Done(), nil, accuracy).Eval(d)
	if err != nil {
		t.Fatal(err)
	}
	if got := metrics[len(metrics)-1].Value().(float32); got != 0.5 {
		t.Errorf("the accuracy is %v, want 0.5", got)
	}
	d.Endless = true
	if got := slices.Concat(readInputs(t, d, 1), readInputs(t, d, 2)); !slices.Equal(got, []float32{1, 3, 1, 3, 1, 3}) {
		t.Errorf("with Endless: %v, want 1 and 3 three times", got)
	}
}

func TestIterReportsInvalidConfiguration(t *testing.T) {
	for want, change := range map[string]func(*gomlx.Dataset){
		`column "idd" not found; the available columns are [id float32`: func(d *gomlx.Dataset) { d.Inputs = []string{"idd"} },
		`column "clas" not found`:                       func(d *gomlx.Dataset) { d.Labels = []string{"clas"} },
		"MaskAxes requires Dataset.Mask":                func(d *gomlx.Dataset) { d.MaskAxes = 1 },
		"with shape [4]: must be between 0 and 1":       func(d *gomlx.Dataset) { d.Mask, d.MaskAxes = true, 2 },
		"lengths; set Options.Pad":                      func(d *gomlx.Dataset) { d.Inputs = []string{"text"} },
		"Epoch is nil":                                  func(d *gomlx.Dataset) { d.Epoch = nil },
		"Skip -1":                                       func(d *gomlx.Dataset) { d.Skip = -1 },
		"require at least one column in Dataset.Labels": func(d *gomlx.Dataset) { d.Labels, d.Mask = nil, true },
		"is empty or has too few": func(d *gomlx.Dataset) { // this rank receives only padding
			d.Epoch = newIndexDataset(sampler.Distributed{Order: sampler.Sequential(1), Global: 2, Rank: 1, World: 2}).Epoch
			d.Endless, d.Mask = true, true
		},
		"epoch 0 has no batches": func(d *gomlx.Dataset) {
			d.Epoch, d.Endless = newIndexDataset(sampler.Distributed{Order: sampler.Sequential(0), Global: 4}).Epoch, true
		},
	} {
		d := newIndexDataset(threeStepSampler)
		change(d)
		var errs []error
		for _, err := range d.Iter() {
			errs = append(errs, err)
		}
		if _, ok := d.Last(); ok || len(errs) != 1 || !strings.Contains(fmt.Sprint(errs[0]), want) {
			t.Errorf("errors %v, want only %q, and no last step", errs, want)
		}
	}
}

func TestEmptyBatchIsSkipped(t *testing.T) {
	read := func(_ context.Context, step batch.Step) (*batch.Batch, error) {
		ids := []float32{float32(step.Index)}
		if step.Index == 1 {
			step.Samples, ids = nil, nil
		}
		return batch.From(step, batch.Values("id", ids))
	}
	plan := sampler.Distributed{Order: sampler.Sequential(4), Global: 1}.Batches()
	d := &gomlx.Dataset{Epoch: loader.New(plan, read, loader.Config{}).Epoch, Inputs: []string{"id"}, Endless: true}
	if got := readInputs(t, d, 2); !slices.Equal(got, []float32{0, 2}) || d.Skip != 3 {
		t.Errorf("got %v and Skip %d, want [0 2] and 3", got, d.Skip)
	}
}
