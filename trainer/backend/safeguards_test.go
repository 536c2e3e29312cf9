package backend_test

import (
	"context"
	"log"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/pipeline"
	"github.com/shardfeed/shardfeed/sampler"
	"github.com/shardfeed/shardfeed/shards"
	"github.com/shardfeed/shardfeed/trainer"
	"github.com/shardfeed/shardfeed/trainer/backend"
	"github.com/shardfeed/shardfeed/trainer/loop"
	"github.com/shardfeed/shardfeed/trainer/nn"
	"github.com/shardfeed/shardfeed/trainer/optim"
)

// readFunc adapts a function that reads batches into a dataset of 16 rows.
type readFunc func(batch.Step) (*batch.Batch, error)

func (readFunc) Len() int { return 16 }

func (f readFunc) Read(_ context.Context, step batch.Step) (*batch.Batch, error) { return f(step) }

// trainAndCaptureLog trains net on the input column "x" for two epochs, and returns the log output.
func trainAndCaptureLog(t *testing.T, data loop.Data, order sampler.Distributed, net []nn.Layer) string {
	var logged strings.Builder
	defer log.SetOutput(log.Writer())
	log.SetOutput(&logged)
	runOnRanks(t, 1, func(b *backend.Backend) error {
		run := loop.Run{Data: data, Order: order, Epochs: 2, Device: b.Device, Model: b.Model(net, "x", l1),
			Optimizer: &optim.SGD{LR: optim.Constant(0.1)}}
		_, err := run.Train(t.Context(), b.Group)
		return err
	})
	return logged.String()
}

// newZeroBatch returns an all-zero batch whose input column has element type T.
func newZeroBatch[T bool | uint8 | float32](step batch.Step) (*batch.Batch, error) {
	n := len(step.Samples)
	return batch.From(step, batch.Values("x", make([]T, 2*n), 2), batch.Values("target", make([]float32, n)))
}

// Dropout would log a warning if it repeated its masks, so the log must be empty.
func TestDropoutMasksDoNotRepeat(t *testing.T) {
	eachTwice := func(step batch.Step) (*batch.Batch, error) {
		return newZeroBatch[float32](batch.Step{Samples: []int{step.Index / 2}})
	}
	unnumbered := func(step batch.Step) (*batch.Batch, error) {
		return newZeroBatch[float32](batch.Step{Samples: make([]int, len(step.Samples))})
	}
	for name, c := range map[string]struct {
		data      readFunc
		batchSize int
		p         float64
	}{
		"unnumbered batches":  {unnumbered, 8, 0.5},
		"unnumbered rows":     {unnumbered, 1, 0.5},
		"a new epoch in each": {unnumbered, 16, 0.5},
		"numbered batches":    {newZeroBatch[float32], 4, 0.5},
		"occasional repeats":  {eachTwice, 1, 0.5},
		"no dropout":          {unnumbered, 4, 0},
	} {
		logged := trainAndCaptureLog(t, c.data, sampler.Distributed{Global: c.batchSize}, append(nn.MLP(2, 1), &nn.Dropout{P: c.p}))
		if logged != "" {
			t.Errorf("%s: got the warnings %q", name, logged)
		}
	}
}

// Only weights that may come from an earlier release see booleans scaled like pixels, with one warning.
func TestWarnsOnceWhenBooleansAreScaledAsPixels(t *testing.T) {
	path := filepath.Join(t.TempDir(), "plans.csv")
	check(os.WriteFile(path, []byte("free,paid,age,target\ntrue,false,3,0\nfalse,true,4,1\n"), 0o600))
	matrix := func(members ...string) shards.Options {
		return shards.Options{Matrices: map[string][]string{"x": members}}
	}
	oneHot := pipeline.Files(path, matrix("free", "paid"))
	rebuild := func(_ context.Context, b *batch.Batch) (*batch.Batch, error) {
		return batch.From(b.Step, b.Column("x"), b.Column("target"))
	}
	followAdvice := func(_ context.Context, b *batch.Batch) (*batch.Batch, error) {
		c := b.Column("x")
		return batch.From(b.Step, batch.Values(c.Name, batch.Append([]float32{}, c), c.Shape...), b.Column("target"))
	}
	expect := func(name string, data loop.Data, order sampler.Distributed, want int) {
		if logged := trainAndCaptureLog(t, data, order, nn.MLP(2, 1)); strings.Contains(logged, "contains booleans") {
			t.Errorf("%s: a new model got the warning %q", name, logged)
		}
		loaded := &nn.Model{Net: []nn.Layer{&nn.Linear{Name: "fc", In: 2, Out: 1}}}
		check(trainer.Load(loaded, []trainer.Tensor{
			{Name: "fc.weight", Shape: []int{1, 2}, Data: []float32{1, 2}},
			{Name: "fc.bias", Shape: []int{1}, Data: []float32{3}},
		}))
		if got := strings.Count(trainAndCaptureLog(t, data, order, loaded.Net), "contains booleans"); got != want {
			t.Errorf("%s: got %d warnings, want %d", name, got, want)
		}
	}
	expect("booleans in memory", readFunc(newZeroBatch[bool]), sampler.Distributed{Global: 8}, 1)
	expect("pixels in memory", readFunc(newZeroBatch[uint8]), sampler.Distributed{Global: 8}, 0)
	for name, c := range map[string]struct {
		data     pipeline.Dataset
		cfg      pipeline.Config
		warnings int
	}{
		"matrix":        {oneHot, pipeline.Config{}, 1},
		"concatenation": {pipeline.Concat(oneHot, pipeline.Files(path, matrix("free", "paid"))), pipeline.Config{}, 1},
		"stream":        {pipeline.Stream(path, pipeline.Streaming{Length: 4}), pipeline.Config{Options: matrix("free", "paid")}, 1},
		"custom data":   {pipeline.Own("flags", readFunc(newZeroBatch[bool])), pipeline.Config{}, 1},
		"rebuilt batch": {oneHot, pipeline.Config{Transform: rebuild}, 1},
		"converted":     {oneHot, pipeline.Config{Transform: followAdvice}, 0},
		"with a number": {pipeline.Files(path, matrix("free", "age")), pipeline.Config{}, 0},
	} {
		c.cfg.BatchSize = 2
		data, err := c.data.Open(t.Context(), c.cfg)
		check(err)
		expect(name, data, sampler.Distributed{}, c.warnings)
		data.Close()
	}
}

// When two DDPs share a layer, the second one moves the layer's parameters to new memory. Save and Restore on the
// first DDP must use the new location.
func TestSaveAndRestoreWithSharedLayer(t *testing.T) {
	runOnRanks(t, 1, func(b *backend.Backend) error {
		shared := &nn.Linear{Name: "shared", In: 1, Out: 1}
		weight := shared.Params()[0]
		weight.Role = trainer.Frozen
		first, err := trainer.New(t.Context(), b.Group, b.Model([]nn.Layer{shared}, "x", l1), new(optim.SGD), trainer.Config{})
		check(err)
		weight.Role = trainer.Trained
		second, err := trainer.New(t.Context(), b.Group, b.Model([]nn.Layer{shared}, "x", l1), new(optim.SGD), trainer.Config{})
		check(err)

		check(weight.Value.Write([]float32{7}))
		saved, err := first.Save()
		check(err)
		if !slices.Equal(saved[0].Data, []float32{7}) {
			t.Errorf("saved %v, want the current weight 7", saved[0])
		}
		check(weight.Value.Write([]float32{8}))
		check(first.Restore(t.Context(), 0, saved))
		restored, err := second.Save()
		if !reflect.DeepEqual(restored, saved) {
			t.Errorf("restored %v, want %v", restored, saved)
		}
		return err
	})
}

func TestLoadAcceptsNamesFromTorchCompile(t *testing.T) {
	for _, c := range []struct{ saved, layer string }{
		{"_orig_mod.fc", "fc"},
		{"_orig_mod.module.fc", "fc"},
		{"block._orig_mod.fc", "block.fc"},
		{"my_orig_mod.fc", "my_orig_mod.fc"},
		{"_orig_mod.fc", "_orig_mod.fc"},
	} {
		model := &nn.Model{Net: []nn.Layer{&nn.Linear{Name: c.layer, In: 1, Out: 1}}}
		err := trainer.Load(model, []trainer.Tensor{
			{Name: c.saved + ".weight", Shape: []int{1, 1}, Data: []float32{3}},
			{Name: c.saved + ".bias", Shape: []int{1}, Data: []float32{4}},
		})
		if got := model.Params()[0].Value.Host; err != nil || !slices.Equal(got, []float32{3}) {
			t.Errorf("%+v: got the weight %v and %v, want 3", c, got, err)
		}
	}
}
