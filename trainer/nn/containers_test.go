package nn

import (
	"errors"
	"log"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/trainer"
	"github.com/shardfeed/shardfeed/trainer/ranks/local"
)

// Both types wrap another layer. visibleWrapper exposes the wrapped layer through a Layers method, and hiding does
// not.
type (
	hiding         struct{ Layer }
	visibleWrapper struct{ Layer }
)

func (l visibleWrapper) Layers() []Layer { return []Layer{l.Layer} }

// checkError fails the test unless the message of err contains want. If want is empty, err must be nil.
func checkError(t *testing.T, label string, err error, want string) {
	t.Helper()
	if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
		t.Errorf("%s: got the error %v, want %q", label, err, want)
	}
}

func TestSyncBatchNormInsideCustomLayers(t *testing.T) {
	type wrapper func(bn *BatchNorm, g *local.Group) Layer
	with := func(wrap wrapper) func(g *local.Group) trainer.Model[*batch.Batch] {
		return func(g *local.Group) trainer.Model[*batch.Batch] {
			net := []Layer{wrap(&BatchNorm{Name: "bn", Channels: 5}, g), &Linear{Name: "fc", In: 5, Out: 4}}
			SyncBatchNorm(net, g)
			return &Classifier{Net: net}
		}
	}
	for name, wrap := range map[string]wrapper{
		"named":    func(bn *BatchNorm, _ *local.Group) Layer { return visibleWrapper{visibleWrapper{bn}} },
		"embedded": func(bn *BatchNorm, _ *local.Group) Layer { return struct{ *BatchNorm }{bn} },
		"by hand":  func(bn *BatchNorm, g *local.Group) Layer { bn.Group = g; return hiding{bn} },
		"frozen":   func(bn *BatchNorm, _ *local.Group) Layer { bn.Frozen = true; return hiding{bn} },
	} {
		t.Run(name, func(t *testing.T) { checkMatchesSingleRank(t, []int{5}, with(wrap)) })
	}
	for name, wrap := range map[string]wrapper{
		"hidden":      func(bn *BatchNorm, _ *local.Group) Layer { return hiding{bn} },
		"hidden deep": func(bn *BatchNorm, _ *local.Group) Layer { return &Residual{Main: []Layer{hiding{visibleWrapper{bn}}}} },
	} {
		_, err := trainAcrossRanks(t, []int{0, 4, 9}, []int{5}, with(wrap))
		checkError(t, name, err, "cannot synchronize bn.running_mean because its BatchNorm layer")

		net := with(wrap)(new(local.Group)).(*Classifier).Net
		allocateParams(collectParams(net))
		_, err = net[0].Forward(&Pass{Train: true}, Matrix{2, 5, noise(0, 10)})
		checkError(t, name+" in another model", err, "cannot synchronize bn.running_mean because its BatchNorm layer")
	}
}

// initAndStep initializes a Classifier for net, runs one training step on pseudorandom input, and returns the first
// error.
func initAndStep(t *testing.T, net []Layer, shape ...int) error {
	c := &Classifier{Net: net}
	allocateParams(c.Params())
	if err := c.Init(1); err != nil {
		return err
	}
	_, err := c.Step(t.Context(), newNoiseBatch(0, 2, shape...), 1, func(int) {})
	return err
}

// identity is a stateless layer that returns its input unchanged.
type identity struct{ noParams }

func (identity) Forward(_ *Pass, x Matrix) (Matrix, error)   { return x, nil }
func (identity) Backward(_ *Pass, dy Matrix) (Matrix, error) { return dy, nil }

func TestReusedStatefulLayerIsRejected(t *testing.T) {
	relu, fc, own := new(ReLU), &Linear{Name: "fc", In: 4, Out: 4}, &hiding{identity{}}
	fc.Params()
	twin := *fc
	for name, c := range map[string]struct {
		net  []Layer
		want string
	}{
		"flat":       {[]Layer{relu, fc, relu}, "layer ReLU: the same layer instance is used twice"},
		"nested":     {[]Layer{relu, &Residual{Main: []Layer{fc, relu}}}, "layer ReLU: the same layer instance is used twice"},
		"hidden":     {[]Layer{hiding{relu}, fc, hiding{relu}}, "layer ReLU: the same layer instance is used twice"},
		"weights":    {[]Layer{fc, fc}, "layer fc: the same layer instance is used twice"},
		"own":        {[]Layer{own, fc, own}, "layer *nn.hiding: the same layer instance is used twice"},
		"parameters": {[]Layer{fc, &twin}, "parameter fc.weight is used twice"},
		"no state":   {[]Layer{identity{}, new(identity), fc, identity{}, new(identity)}, ""},
	} {
		checkError(t, name, initAndStep(t, c.net, 4), c.want)
	}
}

func TestInputShapesAreValidated(t *testing.T) {
	conv := func(in, height, width int) Layer {
		return &Conv2D{Name: "conv", In: in, Out: 4, Height: height, Width: width, Kernel: 1}
	}
	const planar = "Images.Planar"
	for name, c := range map[string]struct {
		net   []Layer
		shape []int
		want  string
	}{
		"channels first":         {CNN(3, 16, 16, 2), []int{3, 16, 16}, ""},
		"channels last":          {CNN(3, 16, 16, 2), []int{16, 16, 3}, planar},
		"resnet, channels last":  {SmallResNet(3, 8, 8, 2), []int{8, 8, 3}, planar},
		"pixels in a list":       {CNN(3, 16, 16, 2), []int{256, 3}, planar},
		"flat":                   {CNN(3, 16, 16, 2), []int{768}, ""},
		"flat channels":          {CNN(3, 16, 16, 2), []int{3, 256}, ""},
		"gray":                   {CNN(1, 16, 20, 2), []int{16, 20}, ""},
		"gray, channels last":    {CNN(1, 16, 20, 2), []int{16, 20, 1}, ""},
		"turned":                 {CNN(1, 16, 20, 2), []int{20, 16}, "[1 16 20]"},
		"frames":                 {[]Layer{conv(6, 4, 5)}, []int{2, 3, 4, 5}, ""},
		"mlp":                    {MLP(48, 2), []int{4, 4, 3}, ""},
		"after other layers":     {[]Layer{new(ReLU), &Dropout{P: 0.1}, conv(3, 4, 4)}, []int{4, 4, 3}, planar},
		"norm":                   {[]Layer{&BatchNorm{Channels: 3}}, []int{4, 4, 3}, planar},
		"norm of each value":     {[]Layer{&BatchNorm{Channels: 48}}, []int{4, 4, 3}, ""},
		"norm of gray":           {[]Layer{&BatchNorm{Channels: 1}}, []int{4, 4}, ""},
		"norm of a series":       {[]Layer{&BatchNorm{Channels: 3}}, []int{3, 8}, ""},
		"norm, fewer channels":   {[]Layer{conv(1, 4, 4), &BatchNorm{Channels: 2}}, []int{16}, "expects 2 channels, but got shape [4 4 4]"},
		"norm, more channels":    {[]Layer{conv(1, 4, 4), &BatchNorm{Channels: 16}}, []int{16}, "expects 16 channels"},
		"pool":                   {[]Layer{&MaxPool2D{Height: 4, Width: 4, Size: 2}}, []int{4, 4, 3}, planar},
		"pool of smaller images": {[]Layer{conv(1, 4, 4), &MaxPool2D{Height: 2, Width: 2, Size: 2}}, []int{16}, "got [4 4 4]"},
		"pool, much padding":     {[]Layer{&MaxPool2D{Height: 4, Width: 4, Size: 2, Padding: 2}}, []int{16}, "at most half"},
		"mean":                   {[]Layer{&GlobalAvgPool{Height: 4, Width: 4}}, []int{4, 4, 3}, planar},
		"mean without a size":    {[]Layer{new(GlobalAvgPool)}, []int{16}, "at least 1"},
		"conv after conv":        {[]Layer{conv(1, 4, 4), conv(4, 2, 8)}, []int{16}, "got [4 4 4]"},
		"conv after linear":      {[]Layer{&Linear{In: 3, Out: 16}, conv(4, 2, 2)}, []int{3}, ""},
		"residual":               {[]Layer{&Residual{Main: []Layer{conv(3, 2, 2)}}}, []int{3, 2, 2}, "Main ([4 2 2]) and Shortcut ([3 2 2]) do not match"},
		"after a residual":       {[]Layer{&Residual{Main: []Layer{conv(4, 2, 2)}}, conv(2, 4, 2)}, []int{16}, "got [4 2 2]"},
	} {
		checkError(t, name, initAndStep(t, c.net, c.shape...), c.want)
		checkError(t, name+", Check", Check(c.net, c.shape), c.want)
		checkError(t, name+", hidden", initAndStep(t, []Layer{hiding{&Sequential{Net: c.net}}}, c.shape...), c.want)
	}
}

// failingLayer is a layer whose Backward method always returns an error.
type failingLayer struct{ identity }

func (failingLayer) Backward(*Pass, Matrix) (Matrix, error) {
	return Matrix{}, errors.New("no way back")
}

// If the first layer is a container, Step reports backward errors from the layers inside it, even though the
// container's Backward method is never called.
func TestBackwardErrorInsideFirstLayerIsReported(t *testing.T) {
	fc := &Linear{Name: "fc", In: 4, Out: 4}
	checkError(t, "after the parameters", initAndStep(t, []Layer{hiding{&Sequential{Net: []Layer{fc, failingLayer{}}}}}, 4), "no way back")
	checkError(t, "before the parameters", initAndStep(t, []Layer{&Residual{Main: []Layer{failingLayer{}, fc}}}, 4), "")
}

// Freezing part of a ResNet does not change the gradients of the parameters that remain trainable.
func TestPartlyFrozenResNet(t *testing.T) {
	run := func(frozen ...string) []*trainer.Param {
		net := tinyResNet()
		params := collectParams(net)
		for _, p := range params {
			if isTrainable(p) && slices.ContainsFunc(frozen, func(prefix string) bool { return strings.HasPrefix(p.Name, prefix) }) {
				p.Role = trainer.Frozen
			}
		}
		if err := initAndStep(t, net, 3, 19, 14); err != nil {
			t.Fatal(err)
		}
		return params
	}
	want := run()
	for _, frozen := range [][]string{{"layer"}, {"conv1", "bn1", "layer1.0.conv1"}, {"layer2.0.conv1", "layer2.0.bn1", "layer2.0.down"}} {
		for i, p := range run(frozen...) {
			if isTrainable(p) {
				checkClose(t, p.Name, p.Grad.Host, want[i].Grad.Host, 0)
			}
		}
	}
}

// Three Dropout layers with P=0.5, in nested containers, use independent masks, so about one eighth of the values
// survive.
func TestNestedDropoutsUseIndependentMasks(t *testing.T) {
	nested := func() Layer { return &Sequential{Net: []Layer{&Dropout{P: 0.5}}} }
	c := newClassifier(t, []Layer{&Dropout{P: 0.5}, &Sequential{Net: []Layer{nested(), nested()}}})
	y, err := c.forward(t.Context(), newNoiseBatch(0, 1, 4000), true)
	if err != nil {
		t.Fatal(err)
	}
	passed := len(slices.DeleteFunc(y.Data, func(v float32) bool { return v == 0 }))
	if passed < 400 || passed > 600 { // 500 ± five standard deviations
		t.Errorf("%d of 4000 values pass", passed)
	}
}

// scaleLayer multiplies its input by a constant. It stores no activations, so it may appear twice in a network.
type scaleLayer struct {
	noParams
	factor float32
}

func (l *scaleLayer) Forward(_ *Pass, x Matrix) (Matrix, error) {
	y := Matrix{}.Resize(x.Rows, x.Cols)
	for i := range y.Data {
		y.Data[i] = l.factor * x.Data[i]
	}
	return y, nil
}

func (l *scaleLayer) Backward(p *Pass, dy Matrix) (Matrix, error) { return l.Forward(p, dy) }

func TestLayerReuseIsAllowedIfStatelessOrInInference(t *testing.T) {
	twice := &scaleLayer{factor: 2}
	if err := initAndStep(t, []Layer{twice, &Linear{Name: "fc", In: 4, Out: 4}, twice}, 4); err != nil {
		t.Error(err)
	}
	relu := new(ReLU)
	evaluated := &Regressor{Net: []Layer{relu, relu}, Input: "image"}
	if err := evaluated.Init(1); err != nil {
		t.Fatal(err)
	}
	if _, err := evaluated.Predict(t.Context(), newNoiseBatch(0, 2, 4), nil); err != nil {
		t.Error(err)
	}
}

// A custom model calls its layers directly, which bypasses network validation. ReLU must therefore detect by itself
// that the same instance is used twice.
func TestReusedReLUIsDetectedInCustomModel(t *testing.T) {
	relu, p, x := new(ReLU), &Pass{Train: true}, Matrix{Rows: 1, Cols: 1, Data: []float32{1}}
	passes := func(forward, backward int) (err error) {
		for range forward {
			_, err = relu.Forward(p, x)
		}
		for range backward {
			_, err = relu.Backward(p, x)
		}
		return err
	}
	if err := errors.Join(passes(1, 2), passes(2, 1), passes(1, 1)); err != nil {
		t.Error(err)
	}
	checkError(t, "two uses", passes(2, 2), "ReLU: the same layer instance is used twice")
}

// layerPair is a custom layer that runs two layers in sequence without using Sequential.
type layerPair struct {
	noParams
	a, b Layer
	y    Matrix
}

func (l *layerPair) Forward(p *Pass, x Matrix) (y Matrix, err error) {
	if y, err = l.a.Forward(p, x); err == nil {
		l.y, err = l.b.Forward(p, y)
	}
	return l.y, err
}

func (l *layerPair) Backward(_ *Pass, dy Matrix) (Matrix, error) { return dy, nil }

func TestDropoutsInCustomLayerUseIndependentMasks(t *testing.T) {
	own, x := &layerPair{a: &Dropout{P: 0.5}, b: &Dropout{P: 0.5}}, Matrix{Rows: 1, Cols: 4000, Data: slices.Repeat([]float32{1}, 4000)}
	m := runner{pass: Pass{Train: true}}
	y, err := m.forward([]Layer{own}, x, flatShape(4000))
	if err != nil {
		t.Fatal(err)
	}
	if passed := len(slices.DeleteFunc(y.Data, func(v float32) bool { return v == 0 })); passed < 850 || passed > 1150 {
		t.Errorf("%d of 4000 values pass", passed)
	}
}

func TestChannelsLastInputAfterCustomLayerWarnsOnce(t *testing.T) {
	defer log.SetOutput(log.Writer())
	for want, input := range [][]int{{3, 4, 4}, {4, 4, 3}} {
		var logged strings.Builder
		log.SetOutput(&logged)
		net := []Layer{&scaleLayer{factor: 2}, &Conv2D{Name: "conv", In: 3, Out: 1, Kernel: 3, Height: 4, Width: 4}}
		var m runner
		for _, p := range collectParams(net) {
			p.Value.Host = make([]float32, p.Len())
		}
		for range 2 {
			if _, err := m.forward(net, Matrix{}.Resize(1, 48), newShape(input)); err != nil {
				t.Fatal(err)
			}
		}
		if got := strings.Count(logged.String(), "Images.Planar"); got != want {
			t.Errorf("input shape %v: got %d warnings, want %d", input, got, want)
		}
	}
}

// These faulty containers fail to forward Init or Params to the layer that they wrap.
type (
	withoutInit   struct{ visibleWrapper }
	withoutParams struct{ visibleWrapper }
)

func (withoutInit) Init(*rand.Rand)            {}
func (withoutParams) Params() []*trainer.Param { return nil }

func TestContainerMustForwardInitAndParams(t *testing.T) {
	defer log.SetOutput(log.Writer())
	var logged strings.Builder
	log.SetOutput(&logged)
	inner := func() visibleWrapper { return visibleWrapper{&Linear{Name: "fc", In: 4, Out: 4}} }
	checkError(t, "Params", initAndStep(t, []Layer{withoutParams{inner()}}, 4), "omits parameter fc.weight")
	checkError(t, "neither", initAndStep(t, []Layer{inner()}, 4), "")
	checkError(t, "Init", initAndStep(t, []Layer{withoutInit{inner()}}, 4), "")
	if strings.Count(logged.String(), "call Init") != 1 || !strings.Contains(logged.String(), "withoutInit") {
		t.Errorf("got warnings %q, want one that tells withoutInit to call Init", logged.String())
	}
}
