package nn

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/trainer"
	"github.com/shardfeed/shardfeed/trainer/ranks/local"
)

// runSingleRank calls f with a process group of size 1.
func runSingleRank(t *testing.T, f func(g *local.Group) error) error {
	return local.Spawn(t.Context(), 1, func(_ context.Context, g *local.Group) error { return f(g) }).Wait()
}

// trainOneStep trains c for one step on a batch with 5 input features, and returns the loss.
func trainOneStep(t *testing.T, c *Classifier, cfg trainer.Config) (loss float64, err error) {
	err = runSingleRank(t, func(g *local.Group) error {
		ddp, err := trainer.New(t.Context(), g, c, plainSGD(0.1), cfg)
		if err == nil {
			loss, err = ddp.Step(t.Context(), newNoiseBatch(0, 4, 5))
		}
		return err
	})
	return loss, err
}

func paramsToTensors(params []*trainer.Param) (tensors []trainer.Tensor) {
	for _, p := range params {
		tensors = append(tensors, trainer.Tensor{Name: p.Name, Shape: p.Shape, Data: slices.Clone(p.Value.Host)})
	}
	return tensors
}

func TestFreezingOrUnfreezingKeepsRunningStatsInSync(t *testing.T) {
	for _, role := range []trainer.Role{trainer.Frozen, trainer.Trained} {
		means := make([][]float32, 2)
		err := local.Spawn(t.Context(), 2, func(ctx context.Context, g *local.Group) error {
			bn := &BatchNorm{Name: "bn", Channels: 5}
			c := &Classifier{Net: []Layer{&Sequential{Net: []Layer{&Residual{Main: []Layer{bn}}}}, &Linear{Name: "fc", In: 5, Out: 4}}}
			for _, p := range c.Params() {
				if !strings.HasPrefix(p.Name, "fc.") {
					p.Role = role
				}
			}
			ddp, err := trainer.New(ctx, g, c, plainSGD(0.1), trainer.Config{})
			if err != nil {
				return err
			}
			_, err = ddp.Step(ctx, newNoiseBatch(4*g.Rank(), 4*g.Rank()+4, 5))
			means[g.Rank()] = bn.params[bnMean].Value.Host
			return err
		}).Wait()
		if err != nil || !slices.Equal(means[0], means[1]) || means[0][0] == 0 {
			t.Errorf("role %d: the running means are %v, error %v", role, means, err)
		}
	}
}

// editableNet is a Classifier together with pointers to its layers, so that tests can modify them. The last layer is
// nested in two containers.
type editableNet struct {
	*Classifier
	bn    *BatchNorm
	first *Linear
	fc    *Linear
	block *Residual
}

func newEditableNet() editableNet {
	h := editableNet{first: &Linear{Name: "first", In: 5, Out: 4}, bn: &BatchNorm{Name: "bn", Channels: 4}, fc: &Linear{Name: "fc", In: 4, Out: 4}}
	h.block = &Residual{Main: []Layer{h.fc}}
	h.Classifier = &Classifier{Net: []Layer{h.first, h.bn, &Sequential{Net: []Layer{h.block}}}}
	return h
}

var netEdits = map[string]func(h editableNet){
	"another head":    func(h editableNet) { h.Net[2] = &Linear{Name: "head", In: 4, Out: 6} },
	"the same name":   func(h editableNet) { h.block.Main[0] = &Linear{Name: "fc", In: 4, Out: 4} },
	"a shortcut":      func(h editableNet) { h.block.Shortcut = MLP(4, 4) },
	"one more layer":  func(h editableNet) { h.Net = append(h.Net, MLP(4, 7)...) },
	"one layer fewer": func(h editableNet) { h.Net = h.Net[:2] },
	"another name":    func(h editableNet) { h.fc.Name = "head" },
	"other sizes":     func(h editableNet) { h.first.Out, h.bn.Channels, h.fc.In, h.fc.Out = 6, 6, 6, 6 },
}

// A network that is modified after a call to Params, or after a training run, trains exactly like a network that was
// modified before its first use.
func TestNetCanBeModifiedBetweenRuns(t *testing.T) {
	for name, change := range netEdits {
		fresh, listed, used := newEditableNet(), newEditableNet(), newEditableNet()
		listed.Params()
		if _, err := trainOneStep(t, used.Classifier, trainer.Config{}); err != nil {
			t.Fatal(err)
		}
		var want []trainer.Tensor
		for _, h := range []editableNet{fresh, listed, used} {
			change(h)
			for _, p := range h.Params() {
				clear(p.Value.Host) // New must not erase trained weights
			}
			_, err := trainOneStep(t, h.Classifier, trainer.Config{Log: discardLogger})
			got := paramsToTensors(h.Params())
			if want == nil {
				want = got
			}
			if err != nil || fmt.Sprint(got) != fmt.Sprint(want) {
				t.Errorf("%s: error %v, parameters %v, want %v", name, err, got, want)
			}
		}
	}
}

func TestStepRejectsNetModifiedAfterDDPIsCreated(t *testing.T) {
	for name, change := range netEdits {
		err := runSingleRank(t, func(g *local.Group) error {
			h := newEditableNet()
			ddp, err := trainer.New(t.Context(), g, h.Classifier, plainSGD(0.1), trainer.Config{})
			if err != nil {
				return err
			}
			change(h)
			_, err = ddp.Step(t.Context(), newNoiseBatch(0, 4, 5))
			return err
		})
		checkError(t, name, err, "changed")
	}
}

// Layers without parameters may be added between training steps. The next step validates the modified network.
func TestParameterlessLayersCanBeAddedDuringTraining(t *testing.T) {
	c, e := newMLPClassifier(t, 5, 4, 4), randomExamples(3, 5, 4)
	before := runStep(t, c, e, 1)
	c.Net = append(c.Net, &scaleLayer{factor: 1})
	if after := runStep(t, c, e, 1); after != before {
		t.Errorf("the loss is %v, and was %v", after, before)
	}
	own := &hiding{identity{}}
	c.Net = append(c.Net, own, own)
	_, err := c.Step(t.Context(), e.toBatch(), 1, func(int) {})
	checkError(t, "a second use", err, "used twice")
}

func TestParamStaysFrozenWhenLayerIsRenamedOrResized(t *testing.T) {
	c := newMLPClassifier(t, 5, 4)
	fc := c.Net[0].(*Linear)
	if first := c.Params(); &first[0] != &c.Params()[0] {
		t.Error("Params returns another slice for the same net")
	}
	c.Params()[0].Role = trainer.Frozen
	fc.Name = "head"
	if p := c.Params()[0]; p.Name != "head.weight" || p.Role != trainer.Frozen || p.Value.Len() != 20 {
		t.Errorf("after renaming: got %+v, want a frozen head.weight with 20 values", p)
	}
	fc.In, fc.Out = 4, 5
	if p := c.Params()[0]; p.Role != trainer.Frozen || p.Value.Len() != 0 {
		t.Errorf("after resizing: got %+v, want a frozen parameter without values", p)
	}
}

// callAllMethods passes b to each Classifier and Regressor method that runs net, and returns the errors keyed by
// method name.
func callAllMethods(t *testing.T, net []Layer, b *batch.Batch) map[string]error {
	c, r := &Classifier{Net: net}, &Regressor{Net: net, Input: "image"}
	errs := map[string]error{}
	_, errs["Step"] = c.Step(t.Context(), b, 1, func(int) {})
	errs["Evaluate"] = c.Evaluate(t.Context(), b, new(Score))
	_, errs["Predict"] = c.Predict(t.Context(), b, nil)
	_, errs["Logits"] = c.Logits(t.Context(), b, nil)
	_, errs["Regressor.Step"] = r.Step(t.Context(), b, 1, func(int) {})
	errs["Regressor.Evaluate"] = r.Evaluate(t.Context(), b, new(Score))
	_, errs["Regressor.Predict"] = r.Predict(t.Context(), b, nil)
	return errs
}

// unusableDevice is a placeholder for a GPU. It panics if any of its methods is called.
type unusableDevice struct{ trainer.Device }

func TestInvalidModelOrBatchReturnsError(t *testing.T) {
	ready := func() []Layer { return newMLPClassifier(t, 5, 4).Net }
	good, released := newNoiseBatch(0, 2, 5), newNoiseBatch(0, 2, 5)
	released.Release()
	onGPU := ready()
	onGPU[0].Params()[0].Value = trainer.OnDevice(unusableDevice{}, 64, 20)
	for name, c := range map[string]struct {
		net   []Layer
		batch *batch.Batch
		want  string
	}{
		"no values":        {MLP(5, 4), good, "trainer.New or trainer.Load"},
		"a new head":       {append(ready(), &Linear{Name: "head", In: 4, Out: 4}), good, "head.weight"},
		"nil":              {append(ready(), nil), good, "contains a nil layer"},
		"a nil pointer":    {append(ready(), &Residual{Shortcut: []Layer{(*Linear)(nil)}}), good, "contains a nil layer"},
		"values on a GPU":  {onGPU, good, "gpu.Classifier"},
		"a batch on a GPU": {ready(), &batch.Batch{Step: good.Step, Layout: good.Layout, Addr: 64}, "gpu.Classifier"},
		"a released batch": {ready(), released, "released"},
		"no columns":       {ready(), new(batch.Batch), "has no column"},
	} {
		for method, err := range callAllMethods(t, c.net, c.batch) {
			checkError(t, name+", "+method, err, c.want)
		}
	}
	checkError(t, "Init on a GPU", (&Classifier{Net: onGPU}).Init(1), "gpu.Classifier")
	for want, net := range map[string][]Layer{
		"contains a nil layer":    SyncBatchNorm(append(MLP(5, 4), &Sequential{Net: []Layer{nil}}, nil), new(local.Group)),
		"no trainable parameters": nil,
		"In (4) and Out (-1)":     append(MLP(5, 4), &Linear{Name: "fc", In: 4, Out: -1}),
	} {
		_, err := trainOneStep(t, &Classifier{Net: net}, trainer.Config{})
		checkError(t, "a run", err, want)
	}
}

func TestLoadedModelPredictsWithoutTrainer(t *testing.T) {
	source, b := newClassifier(t, newSmallNet()), newNoiseBatch(0, 3, 108)
	c := &Classifier{Net: newSmallNet()}
	if err := trainer.Load(c, paramsToTensors(source.Params())); err != nil {
		t.Fatal(err)
	}
	for method, err := range callAllMethods(t, c.Net, b) {
		want := ""
		if strings.HasSuffix(method, "Step") {
			want = "call trainer.New before Step"
		}
		checkError(t, method, err, want)
	}
	got, err := c.Logits(t.Context(), b, []float32{7})
	want, wantErr := (&Regressor{Net: source.Net, Input: "image"}).Predict(t.Context(), b, []float32{7})
	if err := errors.Join(err, wantErr); err != nil || len(got) != 13 || !slices.Equal(got, want) {
		t.Errorf("the logits are %v, want %v: %v", got, want, err)
	}
}

var discardLogger = slog.New(slog.DiscardHandler)
