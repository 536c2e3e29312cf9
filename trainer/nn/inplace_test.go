package nn

import (
	"math"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/trainer/nn/internal/simd"
)

// negatingLayer computes y = -2x. If inPlace is set, it overwrites its input.
type negatingLayer struct {
	noParams
	inPlace bool
}

func (l negatingLayer) Forward(_ *Pass, x Matrix) (Matrix, error) {
	if !l.inPlace {
		x.Data = slices.Clone(x.Data)
	}
	for i := range x.Data {
		x.Data[i] *= -2
	}
	return x, nil
}

func (l negatingLayer) Backward(p *Pass, dy Matrix) (Matrix, error) { return l.Forward(p, dy) }

func TestCustomLayersMayModifyInputInPlace(t *testing.T) {
	fc := func(name string) Layer { return &Linear{Name: name, In: 4, Out: 4} }
	for name, net := range map[string]func(l Layer) []Layer{
		"first":         func(l Layer) []Layer { return []Layer{l, fc("a")} },
		"after a ReLU":  func(l Layer) []Layer { return []Layer{fc("a"), new(ReLU), l, fc("b")} },
		"after a pool":  func(l Layer) []Layer { return []Layer{fc("a"), &MaxPool2D{Height: 1, Width: 1, Size: 1}, l} },
		"first in Main": func(l Layer) []Layer { return []Layer{fc("a"), &Residual{Main: []Layer{l, fc("b")}}} },
		"last in Main":  func(l Layer) []Layer { return []Layer{fc("a"), &Residual{Main: []Layer{fc("b"), l}}} },
		"in Shortcut": func(l Layer) []Layer {
			return []Layer{fc("a"), &Residual{Main: []Layer{fc("b")}, Shortcut: []Layer{l}}}
		},
	} {
		plain, inPlace := newClassifier(t, net(negatingLayer{})), newClassifier(t, net(negatingLayer{inPlace: true}))
		b := newNoiseBatch(0, 3, 4)
		before := slices.Clone(b.Slab)
		for _, c := range []*Classifier{plain, inPlace} {
			if _, err := c.Step(t.Context(), b, 1, func(int) {}); err != nil {
				t.Fatal(err)
			}
		}
		if !slices.Equal(copyGradients(plain), copyGradients(inPlace)) || !slices.Equal(b.Slab, before) {
			t.Errorf("%s: the gradients differ, or the batch has changed", name)
		}
	}
}

func TestBatchNormAfterLinearValidatesChannelCount(t *testing.T) {
	norm := func(channels int) Layer { return &BatchNorm{Name: "bn", Channels: channels} }
	conv := func(in, side int) Layer {
		return &Conv2D{Name: "conv", In: in, Out: 4, Height: side, Width: side, Kernel: 1}
	}
	head := func() Layer { return &Linear{Name: "fc", In: 16, Out: 4} }
	const wrong = "layer bn expects 4 channels, but its input has 16"
	for name, c := range map[string]struct {
		rest []Layer // the layers that follow a Linear layer with 16 outputs
		want string
	}{
		"right":            {[]Layer{norm(16), head()}, ""},
		"too few":          {[]Layer{norm(4), new(ReLU), head()}, wrong},
		"one":              {[]Layer{norm(1), head()}, "layer bn expects 1 channels"},
		"too many":         {[]Layer{norm(32), head()}, "layer bn expects 32 channels"},
		"after others":     {[]Layer{new(ReLU), &Dropout{}, norm(4), head()}, wrong},
		"last":             {[]Layer{norm(4)}, wrong},
		"in a shortcut":    {[]Layer{&Residual{Shortcut: []Layer{norm(4)}}, head()}, wrong},
		"after a mean":     {[]Layer{&GlobalAvgPool{Height: 1, Width: 1}, norm(4), head()}, wrong},
		"a generator":      {[]Layer{norm(4), new(ReLU), conv(4, 2), head()}, ""},
		"a bad generator":  {[]Layer{norm(2), conv(4, 2)}, "layer bn expects 2 channels, but its input has 4"},
		"an own unflatten": {[]Layer{identity{}, norm(4), head()}, ""},
	} {
		checkError(t, name, initAndStep(t, append(MLP(3, 16), c.rest...), 3), c.want)
	}
}

// ResNet18 initializes its convolutions like PyTorch's kaiming_normal_ with mode="fan_out". Its final Linear layer
// and all SmallResNet weights use PyTorch's default uniform distribution.
func TestResNetWeightInitialization(t *testing.T) {
	for name, net := range map[string][]Layer{"18": ResNet18(3, 8, 8, 10), "small": SmallResNet(3, 8, 8, 10)} {
		for _, p := range newClassifier(t, net).Params() {
			if len(p.Shape) < 2 {
				continue
			}
			want := 1 / math.Sqrt(3*float64(p.Len()/p.Shape[0]))
			normal := name == "18" && !strings.HasPrefix(p.Name, "fc")
			if normal {
				want = math.Sqrt(2 / float64(p.Len()/p.Shape[1]))
			}
			got := math.Sqrt(simd.CenteredDot(p.Value.Host, p.Value.Host, 0, 0) / float64(p.Len()))
			hasTail := float64(slices.Max(p.Value.Host)) > 2*want
			if math.Abs(got/want-1) > 0.08 || hasTail != normal {
				t.Errorf("%s: %s has the deviation %.4f, want %.4f; it has a tail: %v", name, p.Name, got, want, hasTail)
			}
		}
	}
}
