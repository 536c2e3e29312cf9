package nn_test

import (
	"math/rand/v2"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/trainer/nn"
)

// newInferenceModel returns a Classifier with random weights and no gradient buffers.
func newInferenceModel(t *testing.T, net []nn.Layer) *nn.Classifier {
	t.Helper()
	model := &nn.Classifier{Net: net}
	for _, p := range model.Params() {
		p.Value.Host = make([]float32, p.Len())
	}
	if err := model.Init(1); err != nil {
		t.Fatal(err)
	}
	return model
}

func computeLogits(t *testing.T, model *nn.Classifier, values []float32, rows int, shape ...int) []float32 {
	t.Helper()
	b, err := batch.From(batch.Step{Samples: make([]int, rows)}, batch.Values("image", values, shape...))
	if err != nil {
		t.Fatal(err)
	}
	logits, err := model.Logits(t.Context(), b, nil)
	if err != nil {
		t.Fatal(err)
	}
	return logits
}

// retainedBytesPerRow measures how much heap memory a model retains after inference, per additional row in the batch.
func retainedBytesPerRow(t *testing.T, net []nn.Layer, rows int, shape ...int) int {
	model := newInferenceModel(t, net)
	defer runtime.KeepAlive(model)
	values := 1
	for _, n := range shape {
		values *= n
	}
	heapAfter := func(rows int) int {
		computeLogits(t, model, make([]float32, rows*values), rows, shape...)
		var m runtime.MemStats
		runtime.GC()
		runtime.GC()
		runtime.ReadMemStats(&m)
		return int(m.HeapAlloc)
	}
	one := heapAfter(1)
	return (heapAfter(1+rows) - one) / rows
}

func TestInferenceDoesNotRetainAllActivations(t *testing.T) {
	defer nn.SetBLAS("", 1)
	// The vek library copies its operands, so test it even if it is not the default on this machine.
	for library, threads := range map[string]int{"": 1, "vek": 16} {
		if err := nn.SetBLAS(library, threads); err != nil {
			t.Log(err)
			continue
		}
		// The largest activation in this network takes 64 KiB per image. All activations together take over 600 KiB.
		if each := retainedBytesPerRow(t, nn.ResNet18(3, 32, 32, 10), 16, 3, 32, 32); each > 5*64<<10 {
			t.Errorf("%s: the model keeps %d KiB for each image, want at most 5 outputs of 64 KiB", nn.BLAS(), each>>10)
		}
		var deep []nn.Layer
		for i := range 20 {
			deep = append(deep, &nn.Linear{Name: strconv.Itoa(i), In: 100, Out: 100})
		}
		if each := retainedBytesPerRow(t, deep, 1000, 100); each > 5*400 {
			t.Errorf("%s: linear layers keep %d bytes for each row, want at most 5 outputs of 400", nn.BLAS(), each)
		}
	}
}

// twoBranchLayer is a custom layer that holds on to the output of its first branch while the second branch runs.
type twoBranchLayer struct {
	nn.Sequential // contains both branches, and provides their parameters
}

func (l *twoBranchLayer) Forward(p *nn.Pass, x nn.Matrix) (nn.Matrix, error) {
	first, err := l.Net[0].Forward(p, x)
	if err != nil {
		return first, err
	}
	second, err := l.Net[1].Forward(p, x)
	if err != nil {
		return second, err
	}
	for i := range x.Data {
		x.Data[i] = first.Data[i] - 2*second.Data[i]
	}
	return x, nil
}

// randomLayers returns up to three random layers, each with 4 inputs and 4 outputs. Containers are nested at most
// depth levels deep.
func randomLayers(r *rand.Rand, depth int) (net []nn.Layer) {
	for range r.IntN(4) {
		switch kind := r.IntN(4 + 3*min(depth, 1)); kind {
		case 0:
			net = append(net, &nn.BatchNorm{Name: string(rune(0x4e00 + r.IntN(1<<14))), Channels: 4})
		case 1:
			net = append(net, &nn.Linear{Name: string(rune(0x4e00 + r.IntN(1<<14))), In: 4, Out: 4})
		case 2:
			net = append(net, new(nn.ReLU))
		case 3:
			net = append(net, &nn.Dropout{P: 0.5})
		case 4:
			net = append(net, &nn.Sequential{Net: randomLayers(r, depth-1)})
		case 5:
			net = append(net, &nn.Residual{Main: randomLayers(r, depth-1), Shortcut: randomLayers(r, depth-1)})
		case 6:
			paths := []nn.Layer{&nn.Sequential{Net: randomLayers(r, depth-1)}, &nn.Residual{Main: randomLayers(r, depth-1)}}
			net = append(net, &twoBranchLayer{nn.Sequential{Net: paths}})
		}
	}
	return net
}

// Classifier.Logits reuses output buffers between layers. Its results are bitwise identical to those of a direct
// Forward call, in which each layer has a separate buffer.
func TestBufferReuseDoesNotChangeLogits(t *testing.T) {
	for seed := range uint64(300) {
		r := rand.New(rand.NewPCG(seed, 0))
		net := slices.Concat([]nn.Layer{&nn.Linear{Name: "first", In: 4, Out: 4}}, randomLayers(r, 3), randomLayers(r, 3))
		model := newInferenceModel(t, net)
		for _, rows := range []int{2, 5, 1} {
			x := nn.Matrix{}.Resize(rows, 4)
			for i := range x.Data {
				x.Data[i] = float32(r.NormFloat64())
			}
			got := computeLogits(t, model, x.Data, rows, 4)
			want, err := (&nn.Sequential{Net: net}).Forward(new(nn.Pass), x)
			if err != nil || !slices.Equal(got, want.Data) {
				t.Fatalf("seed %d, %d rows: got %v, want %v, error %v", seed, rows, got, want.Data, err)
			}
		}
	}
}

// In inference, ReLU overwrites the output of the layer before it, but it must not overwrite the batch.
func TestInferenceLeavesBatchUnchanged(t *testing.T) {
	model := newInferenceModel(t, []nn.Layer{&nn.Dropout{P: 0.5}, new(nn.ReLU), &nn.Linear{Name: "fc", In: 2, Out: 2}})
	b, err := batch.From(batch.Step{Samples: []int{0}}, batch.Values("image", []float32{-1, 2}, 2))
	if err != nil {
		t.Fatal(err)
	}
	if _, err := model.Logits(t.Context(), b, nil); err != nil {
		t.Fatal(err)
	}
	if got := batch.View[float32](b.Column("image")); !slices.Equal(got, []float32{-1, 2}) {
		t.Errorf("the batch contains %v, want [-1 2]", got)
	}
}

// A backward pass after Logits computes the same gradients as after Forward. Programs rely on this for saliency maps,
// for example.
func TestBackwardAfterPrediction(t *testing.T) {
	const rows, side = 2, 32
	model := newInferenceModel(t, nn.ResNet18(3, side, side, 4))
	backward := func() (all []float32) {
		for _, p := range model.Params() {
			p.Grad.Host = make([]float32, p.Len())
		}
		dy := nn.Matrix{Rows: rows, Cols: 4, Data: []float32{1, 0, 0, 0, 0, 0, 1, 0}}
		for _, l := range slices.Backward(model.Net) {
			l.Gradient(dy)
			var err error
			if dy, err = l.Backward(new(nn.Pass), dy); err != nil {
				t.Fatal(err)
			}
		}
		for _, p := range model.Params() {
			all = append(all, p.Grad.Host...)
		}
		return append(all, dy.Data...)
	}
	r := rand.New(rand.NewPCG(1, 0))
	for round := range 2 { // in the second round, the layers still hold the outputs of the first
		x := nn.Matrix{}.Resize(rows, 3*side*side)
		for i := range x.Data {
			x.Data[i] = r.Float32()
		}
		computeLogits(t, model, x.Data, rows, 3, side, side)
		got := backward()
		if _, err := (&nn.Sequential{Net: model.Net}).Forward(new(nn.Pass), x); err != nil {
			t.Fatal(err)
		}
		if !slices.Equal(got, backward()) {
			t.Errorf("round %d: the gradients after Logits differ from those after Forward", round)
		}
	}
}

// backwardInForwardLayer is a custom layer that runs a backward pass inside its Forward method.
type backwardInForwardLayer struct{ nn.Sequential }

func (l *backwardInForwardLayer) Forward(p *nn.Pass, x nn.Matrix) (nn.Matrix, error) {
	y, err := l.Sequential.Forward(p, x)
	if err != nil {
		return y, err
	}
	l.Gradient(y)
	return l.Backward(p, y)
}

func TestBackwardDuringInferenceReturnsError(t *testing.T) {
	model := newInferenceModel(t, []nn.Layer{&backwardInForwardLayer{nn.Sequential{Net: []nn.Layer{new(nn.ReLU)}}}})
	b, err := batch.From(batch.Step{Samples: []int{0}}, batch.Values("image", []float32{-1, 2}, 2))
	if err != nil {
		t.Fatal(err)
	}
	if _, err := model.Logits(t.Context(), b, nil); err == nil || !strings.Contains(err.Error(), "a new Pass") {
		t.Errorf("the error is %v, want one that advises a new Pass", err)
	}
}
