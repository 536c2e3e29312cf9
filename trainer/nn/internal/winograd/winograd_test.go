package winograd

import (
	"encoding/binary"
	"hash/fnv"
	"math"
	"math/rand/v2"
	"slices"
	"testing"

	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
	"github.com/shardfeed/shardfeed/trainer/nn/internal/gemm"
)

// operands holds the inputs of a convolution and of its backward pass. grad is the weight's previous gradient.
type operands struct {
	Conv
	x, dy, weight, bias, grad []float32
}

func randomOperands(r *rand.Rand, c Conv, samples int) operands {
	random := func(n int) []float32 {
		values := make([]float32, n)
		for i := range values {
			values[i] = float32(r.Int32()) - 1<<30
			values[i] /= 1 << 30
		}
		return values
	}
	return operands{
		Conv: c, x: random(samples * c.In * c.Height * c.Width), dy: random(samples * c.Out * c.output(nil).area()),
		weight: random(c.Out * c.In * numTaps), bias: random(c.Out), grad: random(c.Out * c.In * numTaps),
	}
}

func (o operands) compute(team *gemm.Team) (y, dx, grad []float32) {
	y, dx, grad = slices.Clone(o.dy), slices.Clone(o.x), slices.Clone(o.grad) // y and dx must be overwritten
	o.Forward(team, y, o.x, o.weight, o.bias)
	o.Backward(team, dx, o.dy, o.weight)
	o.AddWeightGradient(team, grad, o.x, o.dy)
	return y, dx, grad
}

// computeDirectly is like compute, but follows the definition of a convolution, in float64.
func (o operands) computeDirectly() (y, dx, grad []float64) {
	y, dx, grad = make([]float64, len(o.dy)), make([]float64, len(o.x)), make([]float64, len(o.grad))
	for i, v := range o.grad {
		grad[i] = float64(v)
	}
	size := o.output(nil)
	for i, dy := range o.dy {
		sample, out := i/size.area()/o.Out, i/size.area()%o.Out
		y[i] = float64(o.bias[out])
		for tap := range numTaps {
			line, col := i%size.area()/size.width+tap/kernelSide-o.Padding, i%size.width+tap%kernelSide-o.Padding
			if min(line, col, o.Height-1-line, o.Width-1-col) < 0 {
				continue
			}
			for in := range o.In {
				pixel, weight := ((sample*o.In+in)*o.Height+line)*o.Width+col, (out*o.In+in)*numTaps+tap
				y[i] += float64(o.x[pixel]) * float64(o.weight[weight])
				dx[pixel] += float64(dy) * float64(o.weight[weight])
				grad[weight] += float64(dy) * float64(o.x[pixel])
			}
		}
	}
	return y, dx, grad
}

func relativeRMSError(got []float32, want []float64) float64 {
	var errors, values float64
	for i, v := range want {
		errors += (float64(got[i]) - v) * (float64(got[i]) - v)
		values += v * v
	}
	return math.Sqrt(errors / values)
}

// newTeam returns a Team for the named library. It skips the test if the CPU doesn't support the library.
func newTeam(t *testing.T, library string, threads int) *gemm.Team {
	t.Helper()
	if err := gemm.Use(library, threads); err != nil {
		t.Skip(err)
	}
	defer gemm.Use("", 1)
	return gemm.NewPanelTeam(gemm.Current().New())
}

func forEachLibrary(t *testing.T, test func(t *testing.T, library string)) {
	for _, library := range []string{"vek", "go"} {
		t.Run(library, func(t *testing.T) { test(t, library) })
	}
}

func TestResultsMatchFloat64(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	cases := []operands{
		randomOperands(r, Conv{In: 2*blockChannels + 1, Out: blockChannels + 3, Height: 3, Width: 5, Padding: 1}, 1),
		randomOperands(r, Conv{In: 3, Out: 9, Height: 5, Width: tileSide*maxChunkTiles + 1, Padding: 1}, 1),
		randomOperands(r, Conv{In: 9, Out: 3, Height: 27, Width: 30, Padding: 2}, 5), // chunks end inside images
		randomOperands(r, Conv{In: 8, Out: 8, Height: 1, Width: 1, Padding: 1}, 3),
	}
	numRandom := 60
	if testing.Short() {
		numRandom = 6
	}
	for range numRandom {
		c := Conv{In: 1 + r.IntN(40), Out: 1 + r.IntN(40), Height: 3 + r.IntN(14), Width: 3 + r.IntN(14), Padding: r.IntN(3)}
		cases = append(cases, randomOperands(r, c, 1+r.IntN(3)))
	}
	forEachLibrary(t, func(t *testing.T, library string) {
		team := newTeam(t, library, 1)
		for _, o := range cases {
			y, dx, grad := o.compute(team)
			wantY, wantDx, wantGrad := o.computeDirectly()
			errors := []float64{relativeRMSError(y, wantY), relativeRMSError(dx, wantDx), relativeRMSError(grad, wantGrad)}
			if !(slices.Max(errors) < 1e-5) {
				t.Errorf("%+v: the relative errors of y, dx and the weight's gradient are %.2g", o.Conv, errors)
			}
		}
	})
}

func digest(results ...[]float32) uint64 {
	hash := fnv.New64a()
	binary.Write(hash, binary.LittleEndian, slices.Concat(results...))
	return hash.Sum64()
}

// The digest was recorded with AVX-512. It must be the same with AVX2, with NEON, and with the plain transforms.
func TestResultsAreIdenticalOnEveryCPU(t *testing.T) {
	const want uint64 = 0x3a40253b4b6e8ce6
	o := randomOperands(rand.New(rand.NewPCG(3, 4)), Conv{In: 70, Out: 67, Height: 21, Width: 18, Padding: 1}, 5)
	team := newTeam(t, "vek", 1)
	defer func(supported bool) { useAssembly = supported }(useAssembly)
	for _, useAssembly = range slices.Compact([]bool{useAssembly, false}) {
		if got := digest(o.compute(team)); got != want {
			t.Errorf("with useAssembly = %t, the digest is %#x, want %#x", useAssembly, got, want)
		}
	}
}

func TestResultsAreIndependentOfThreadCount(t *testing.T) {
	if testing.Short() {
		t.Skip("the shapes must be large enough for several threads")
	}
	r := rand.New(rand.NewPCG(5, 6))
	cases := []operands{
		randomOperands(r, Conv{In: 70, Out: 33, Height: 26, Width: 27, Padding: 1}, 4),
		randomOperands(r, Conv{In: 200, Out: 170, Height: 3, Width: 50, Padding: 1}, 1),
	}
	forEachLibrary(t, func(t *testing.T, library string) {
		for _, o := range cases {
			want := digest(o.compute(newTeam(t, library, 1)))
			for _, threads := range []int{2, 3, 7} {
				team := newTeam(t, library, threads)
				if used := team.ThreadsFor(o.output(o.dy).tiles().work(o.In, o.Out)); used != threads {
					t.Fatalf("%+v uses only %d of %d threads", o.Conv, used, threads)
				}
				if digest(o.compute(team)) != want {
					t.Errorf("%+v: the results with %d threads and with one differ", o.Conv, threads)
				}
			}
		}
	})
}

// A sample has the same output and input gradient alone as in a batch, even if the previous sample is NaN.
func TestSamplesAreIndependent(t *testing.T) {
	const samples = 7
	batch := randomOperands(rand.New(rand.NewPCG(7, 8)), Conv{In: 11, Out: 13, Height: 19, Width: 22, Padding: 1}, samples)
	sample := func(values []float32, i int) []float32 { return values[i*len(values)/samples:][:len(values)/samples] }
	for _, values := range [][]float32{sample(batch.x, 0), sample(batch.dy, 0)} {
		for i := range values {
			values[i] = float32(math.NaN())
		}
	}
	forEachLibrary(t, func(t *testing.T, library string) {
		team := newTeam(t, library, 1)
		wantY, wantDx, _ := batch.compute(team)
		for i := 1; i < samples; i++ {
			alone := batch
			alone.x, alone.dy = sample(batch.x, i), sample(batch.dy, i)
			y, dx, grad := alone.compute(team)
			if !slices.Equal(y, sample(wantY, i)) || !slices.Equal(dx, sample(wantDx, i)) {
				t.Errorf("sample %d has different results in a batch", i)
			}
			if slices.ContainsFunc(grad, isNotFinite) {
				t.Errorf("sample %d: a NaN from an earlier call reached the weight's gradient", i)
			}
		}
	})
}

func isNotFinite(v float32) bool { return math.IsNaN(float64(v)) || math.IsInf(float64(v), 0) }

// A NaN or an infinity reaches every output that depends on it, and none that is more than four pixels away.
func TestNonFiniteInputAffectsOnlyNearbyOutputs(t *testing.T) {
	const side = 13
	team := newTeam(t, "", 1)
	o := randomOperands(rand.New(rand.NewPCG(9, 10)), Conv{In: 1, Out: 1, Height: side, Width: side, Padding: 1}, 1)
	for at := range o.x {
		x, y := slices.Clone(o.x), make([]float32, side*side)
		x[at] = float32([]float64{math.NaN(), math.Inf(1), math.Inf(-1)}[at%3])
		o.Forward(team, y, x, o.weight, nil)
		for i, v := range y {
			down, across := i/side-at/side, i%side-at%side
			distance := max(down, -down, across, -across)
			isLost, hasSpread := distance <= 1 && !isNotFinite(v), distance > 4 && isNotFinite(v)
			if isLost || hasSpread {
				t.Fatalf("input %d is %v, and output %d, at a distance of %d, is %v", at, x[at], i, distance, v)
			}
		}
	}
}
