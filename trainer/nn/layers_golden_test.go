package nn

import (
	"encoding/binary"
	"encoding/json"
	"math"
	"os"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/trainer"
	"github.com/shardfeed/shardfeed/trainer/nn/internal/gemm"
)

// tensor holds little-endian float32 values, which the golden JSON files store in base64.
type tensor []byte

func (b tensor) floats() []float32 {
	v := make([]float32, len(b)/4)
	for i := range v {
		v[i] = math.Float32frombits(binary.LittleEndian.Uint32(b[4*i:]))
	}
	return v
}

// sample records the inputs and results of one forward and backward pass through a PyTorch layer.
type sample struct {
	Train         bool
	Rows          int
	X, Dy, Y, Dx  tensor
	Before, Grads map[string]tensor // initial values and gradients, keyed by parameter name
	Buffers       map[string]tensor // buffer values after the pass
}

func (s sample) toMatrix(t tensor) Matrix {
	v := t.floats()
	return Matrix{s.Rows, len(v) / s.Rows, v}
}

// readGoldenLayers reads the PyTorch results in testdata/layers.json, which testdata/layers.py generates.
func readGoldenLayers(t *testing.T) (g struct {
	Conv []struct {
		Conv2D
		sample
	}
	Pool []struct {
		MaxPool2D
		sample
	}
	Norm []struct {
		Channels int
		Steps    []sample
	}
}) {
	t.Helper()
	text, err := os.ReadFile("testdata/layers.json")
	if err == nil {
		err = json.Unmarshal(text, &g)
	}
	if err != nil {
		t.Fatal(err)
	}
	return g
}

func firstFewValues(v []float32) []float32 { return v[:min(len(v), 6)] }

// allocateParams allocates the values and gradients of params, as trainer.New does.
func allocateParams(params []*trainer.Param) {
	for _, p := range params {
		p.Value.Host = make([]float32, p.Len())
		if p.Role == trainer.Trained {
			p.Grad.Host = make([]float32, p.Len())
		}
	}
}

// loadParams sets params to the initial values that PyTorch used, and zeroes their gradients. The layer must be named
// "l".
func (s sample) loadParams(t *testing.T, params []*trainer.Param) {
	t.Helper()
	for _, p := range params {
		from := s.Before[strings.TrimPrefix(p.Name, "l.")].floats()
		if copy(p.Value.Host, from) != len(from) || len(p.Value.Host) != len(from) {
			t.Errorf("%s has %d values, PyTorch's %d", p.Name, len(p.Value.Host), len(from))
		}
		clear(p.Grad.Host)
	}
	if len(params) != len(s.Before) {
		t.Errorf("%d parameters, PyTorch has %d", len(params), len(s.Before))
	}
}

// checkGradsAndBuffers checks that the gradients and buffers in params match the recorded PyTorch results.
func (s sample) checkGradsAndBuffers(t *testing.T, params []*trainer.Param) {
	t.Helper()
	for _, p := range params {
		name := strings.TrimPrefix(p.Name, "l.")
		switch p.Role {
		case trainer.Trained:
			checkClose(t, "gradient of "+name, p.Grad.Host, s.Grads[name].floats(), 1e-5)
		case trainer.Buffer:
			checkClose(t, name, p.Value.Host, s.Buffers[name].floats(), 1e-5)
		}
	}
}

// checkLayer runs a forward and a backward pass through l, and compares the results with those recorded from PyTorch.
func (s sample) checkLayer(t *testing.T, l Layer) {
	t.Helper()
	s.loadParams(t, l.Params())
	p := &Pass{Context: t.Context(), Train: s.Train}
	y, err := l.Forward(p, s.toMatrix(s.X))
	if err != nil {
		t.Error(err)
		return
	}
	checkClose(t, "y", y.Data, s.Y.floats(), 1e-5)
	l.Gradient(s.toMatrix(s.Dy))
	dx, err := l.Backward(p, s.toMatrix(s.Dy))
	if err != nil {
		t.Error(err)
	}
	checkClose(t, "dx", dx.Data, s.Dx.floats(), 1e-5)
	s.checkGradsAndBuffers(t, l.Params())
}

func TestConv2DMatchesPyTorch(t *testing.T) {
	t.Cleanup(func() { gemm.Use("", 1) })
	for _, engine := range []string{"go", "vek", "openblas"} {
		if err := gemm.Use(engine, 1); err != nil {
			t.Logf("without %s: %v", engine, err)
			continue
		}
		for _, c := range readGoldenLayers(t).Conv {
			l := &c.Conv2D
			l.Name = "l"
			allocateParams(l.Params())
			c.checkLayer(t, l)
		}
	}
}

func TestMaxPool2DMatchesPyTorch(t *testing.T) {
	for _, c := range readGoldenLayers(t).Pool {
		c.checkLayer(t, &c.MaxPool2D)
	}
}

func TestBatchNormMatchesPyTorch(t *testing.T) {
	for _, c := range readGoldenLayers(t).Norm {
		l := &BatchNorm{Name: "l", Channels: c.Channels}
		allocateParams(l.Params())
		for _, s := range c.Steps {
			s.checkLayer(t, l)
		}
	}
}
