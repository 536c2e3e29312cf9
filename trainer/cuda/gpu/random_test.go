package gpu_test

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/testsupport/long"
	"github.com/shardfeed/shardfeed/trainer"
	"github.com/shardfeed/shardfeed/trainer/nn"
)

// netGenerator builds a random network, and tracks the shape of its output.
type netGenerator struct {
	*rand.Rand
	channels, height, width int
	names                   int
}

func (g *netGenerator) name() string { g.names++; return fmt.Sprint("l", g.names) }

func (g *netGenerator) columns() int { return g.channels * g.height * g.width }

func (g *netGenerator) conv(out, kernel, stride, padding int) nn.Layer {
	l := &nn.Conv2D{
		Name: g.name(), In: g.channels, Out: out, Height: g.height, Width: g.width,
		Kernel: kernel, Stride: stride, Padding: padding, NoBias: g.IntN(2) == 0,
	}
	g.channels = out
	g.height, g.width = l.Size()
	return l
}

// layers returns up to count random layers. If keepShape is set, their output has the shape of their input.
func (g *netGenerator) layers(count int, keepShape bool) (net []nn.Layer) {
	for range g.IntN(max(count, 0) + 1) {
		kinds := 10
		if keepShape {
			kinds = 7
		}
		switch side := min(g.height, g.width); g.IntN(kinds) {
		case 0:
			net = append(net, new(nn.ReLU))
		case 1:
			net = append(net, &nn.Dropout{P: 0.3})
		case 2, 3:
			net = append(net, &nn.BatchNorm{Name: g.name(), Channels: g.channels, Frozen: g.IntN(4) == 0})
		case 4:
			net = append(net, &nn.Residual{Main: g.layers(count-2, true), Shortcut: g.layers(count-3, true)})
		case 5:
			net = append(net, g.conv(g.channels, 3, 1, 1))
		case 6:
			net = append(net, &nn.MaxPool2D{Height: g.height, Width: g.width, Size: 3, Stride: 1, Padding: 1})
		case 7:
			padding := g.IntN(4)
			net = append(net, g.conv(1+g.IntN(19), 1+g.IntN(min(7, side+2*padding)), 1+g.IntN(3), padding))
		case 8:
			size := 1 + g.IntN(min(4, side))
			l := &nn.MaxPool2D{Height: g.height, Width: g.width, Size: size, Stride: g.IntN(4), Padding: g.IntN(size/2 + 1)}
			net = append(net, l)
			g.height, g.width = l.OutputSize()
		case 9: // the next layer reads the outputs as an image
			in := g.columns()
			g.channels, g.height, g.width = 1+g.IntN(5), 1+g.IntN(5), 1+g.IntN(5)
			net = append(net, &nn.Linear{Name: g.name(), In: in, Out: g.columns()}, &nn.MaxPool2D{Height: g.height, Width: g.width, Size: 1})
		}
	}
	return net
}

// randomNet returns a network and the width of its input. It has at least 3 outputs.
func randomNet(seed uint64) (net []nn.Layer, columns int) {
	g := &netGenerator{Rand: rand.New(rand.NewPCG(seed, 1))}
	g.channels, g.height, g.width = 1+g.IntN(5), 2+g.IntN(12), 2+g.IntN(12)
	columns = g.columns()
	net = append(g.layers(6, false), &nn.Sequential{Net: g.layers(5, false)})
	if g.IntN(2) == 0 {
		net = append(net, &nn.GlobalAvgPool{Height: g.height, Width: g.width})
		g.height, g.width = 1, 1
	}
	return append(net, &nn.Linear{Name: "last", In: g.columns(), Out: 3 + g.IntN(200)}), columns
}

// In float32, random networks with odd shapes and frozen parameters have the losses, gradients and statistics of
// package nn. The steps launch, capture and replay their plan. Each environment selects other convolutions.
func TestRandomNetworksMatchTheCPU(t *testing.T) {
	for i, setting := range []string{"SIM_CUDNN_REFUSE=", "SHARDFEED_CUDNN=none"} {
		name, value, _ := strings.Cut(setting, "=")
		t.Setenv(name, value)
		for seed := range uint64(long.PickNightly(t, 500, 40)) {
			seed := 2*seed + uint64(i)
			t.Run(fmt.Sprint(seed), func(t *testing.T) { compareRandomNet(t, seed) })
		}
	}
}

func compareRandomNet(t *testing.T, seed uint64) {
	e, r := openGPU(t), rand.New(rand.NewPCG(seed, 2))
	_, columns := randomNet(seed)
	frozen := fmt.Sprint("l", r.IntN(6), []string{".", ".weight", ".bias"}[r.IntN(3)])
	p := newModelPair(t, e, func() []nn.Layer { net, _ := randomNet(seed); return net }, func(name string, role *trainer.Role) {
		if strings.HasPrefix(name, frozen) && *role == trainer.Trained {
			*role = trainer.Frozen
		}
	})
	for i, q := range p.host.Params() { // BatchNorm starts with a scale of 1, which would hide a wrong sign
		if q.Role != trainer.Buffer && len(q.Shape) == 1 {
			must(t, q.Value.Write(randomFloats(r, q.Len())), p.device.Params()[i].Value.Write(q.Value.Host))
		}
	}
	rows := 6 + r.IntN(12)
	for step := range uint64(3) {
		b := randomBatch[int64](t, step, rows, columns, 3, 1)
		got, err := p.device.Step(t.Context(), copyToGPU(t, e, b), 1/float64(1+step), func(int) {})
		want, wantErr := p.host.Step(t.Context(), b, 1/float64(1+step), func(int) {})
		must(t, err, wantErr)
		if !(math.Abs(got-want) <= 1e-4*want) {
			t.Errorf("step %d: loss %v, want %v", step, got, want)
		}
		p.checkLogitsMatch(t, "logits", e, b)
	}
	// The gradients are compared as one vector, because a BatchNorm cancels some of them down to their rounding errors.
	var got, want []float32
	for i, q := range p.device.Params() {
		h := p.host.Params()[i]
		got, want = append(got, readFloats(t, q.Grad)...), append(want, h.Grad.Host...)
		checkClose(t, "values of "+h.Name, readFloats(t, q.Value), h.Value.Host, 1e-4)
	}
	checkClose(t, "gradients", got, want, 1e-4)
}

// With large planes, many channels and a mean that dwarfs the deviation, the sums of many blocks still match the CPU.
func TestLargeReductionsMatchTheCPU(t *testing.T) {
	e := openGPU(t)
	for _, c := range []struct{ rows, channels, side int }{{12, 2, 224}, {3, 133, 19}, {5, 4100, 2}} {
		net := func() []nn.Layer {
			return []nn.Layer{
				&nn.Conv2D{Name: "conv", In: 1, Out: c.channels, Height: c.side, Width: c.side, Kernel: 1},
				&nn.BatchNorm{Name: "bn", Channels: c.channels},
				&nn.MaxPool2D{Height: c.side, Width: c.side, Size: min(c.side, 17)},
				&nn.Linear{Name: "fc", In: c.channels * max(1, c.side/17) * max(1, c.side/17), Out: 2},
			}
		}
		p, b := newModelPair(t, e, net, nil), randomBatch[int64](t, 1, c.rows, c.side*c.side, 2, 0)
		for _, params := range [][]*trainer.Param{p.host.Params(), p.device.Params()} {
			must(t, params[0].Value.Write(slices.Repeat([]float32{1}, c.channels)), params[1].Value.Write(slices.Repeat([]float32{32}, c.channels)))
		}
		got, err := p.device.Step(t.Context(), copyToGPU(t, e, b), 1, func(int) {})
		want, wantErr := p.host.Step(t.Context(), b, 1, func(int) {})
		must(t, err, wantErr)
		if !(math.Abs(got-want) <= 1e-4*want) {
			t.Errorf("%+v: loss %v, want %v", c, got, want)
		}
		for i, q := range p.device.Params()[2:] { // BatchNorm cancels the convolution, so its gradients are only rounding error
			host, name := p.host.Params()[2+i], fmt.Sprintf("%+v: %s", c, q.Name)
			checkClose(t, name, readFloats(t, q.Value), host.Value.Host, 1e-5)
			checkClose(t, name+" gradient", readFloats(t, q.Grad), host.Grad.Host, 1e-4)
		}
	}
}

// An outlier in the pixel from which BatchNorm measures the other values does not spoil the variance.
func TestVarianceWithOutlier(t *testing.T) {
	e := openGPU(t)
	p := newModelPair(t, e, func() []nn.Layer {
		return []nn.Layer{&nn.BatchNorm{Name: "bn", Channels: 4}, &nn.GlobalAvgPool{Height: 16, Width: 16}}
	}, nil)
	pixels := randomFloats(rand.New(rand.NewPCG(1, 1)), 8*1024)
	pixels[len(pixels)-1] = 1000
	b := newBatch(t, batch.Step{Samples: make([]int, 8)}, batch.Values("image", pixels, 4, 16, 16), batch.Values("label", make([]int64, 8)))
	_, err := p.device.Step(t.Context(), copyToGPU(t, e, b), 1, func(int) {})
	_, hostErr := p.host.Step(t.Context(), b, 1, func(int) {})
	must(t, err, hostErr)
	checkClose(t, "running variance", readFloats(t, p.device.Params()[3].Value), p.host.Params()[3].Value.Host, 2e-6)
}
