package gpu_test

import (
	"fmt"
	"math"
	"slices"
	"testing"

	"github.com/shardfeed/shardfeed/internal/cudasim"
	"github.com/shardfeed/shardfeed/trainer/nn"
)

// With large planes, BatchNorm still matches the CPU, gives the same bits in each run, and no thread adds more than
// 1,024 values.
func TestBatchNormDividesPlanesAmongThreads(t *testing.T) {
	e := openGPU(t)
	if !cudasim.Present() {
		t.Skip("it needs the simulated driver's trace")
	}
	for _, c := range []struct{ rows, channels, side int }{{16, 2, 224}, {16, 3, 112}, {3, 5, 37}} {
		area := c.side * c.side
		net := func() []nn.Layer {
			return []nn.Layer{
				&nn.Conv2D{Name: "conv", In: 1, Out: c.channels, Height: c.side, Width: c.side, Kernel: 1, NoBias: true},
				&nn.BatchNorm{Name: "bn", Channels: c.channels},
				&nn.Linear{Name: "fc", In: c.channels * area, Out: 2},
			}
		}
		b := randomBatch[int64](t, 1, c.rows, area, 2, 0)
		first, second, onGPU := newModelPair(t, e, net, nil), newModelPair(t, e, net, nil), copyToGPU(t, e, b)
		step := func(p modelPair) (loss float64) {
			loss, err := p.device.Step(t.Context(), onGPU, 1, func(int) {})
			if err != nil {
				t.Fatal(err)
			}
			return loss
		}
		got, sums := step(first), 0
		for _, call := range cudasim.Trace(func() { step(second) }) {
			if call.Name != "plane_sums" && call.Name != "plane_gradients" {
				continue
			}
			// Each thread yields one partial sum, and one thread for each channel adds those up.
			sums++
			if threads := int(call.Threads); c.rows*c.channels*area > 1024*threads || threads > 1024*c.channels {
				t.Errorf("%+v: %s has %d threads, so one of the two stages adds more than 1,024 values in a thread", c, call.Name, threads)
			}
		}
		want, err := first.host.Step(t.Context(), b, 1, func(int) {})
		if err != nil || sums != 3 || math.Abs(got-want) > 1e-4*want {
			t.Errorf("%+v: got the loss %v with %d launches that sum planes, want %v with 3: %v", c, got, sums, want, err)
		}
		for i, p := range first.device.Params() {
			host, name := first.host.Params()[i], fmt.Sprintf("%+v: %s", c, p.Name)
			checkClose(t, name, readFloats(t, p.Value), host.Value.Host, 1e-5)
			if p.Name != "conv.weight" { // BatchNorm cancels its scale, so this gradient is only rounding error
				checkClose(t, name+" gradient", readFloats(t, p.Grad), host.Grad.Host, 1e-4)
			}
			if !slices.Equal(readFloats(t, p.Grad), readFloats(t, second.device.Params()[i].Grad)) {
				t.Errorf("%s: the gradient differs between two runs", name)
			}
		}
	}
}
