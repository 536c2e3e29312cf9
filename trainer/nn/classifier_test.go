package nn

import (
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"reflect"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
	"github.com/shardfeed/shardfeed/trainer"
	"github.com/shardfeed/shardfeed/trainer/nn/internal/gemm"
)

var _ trainer.Model[*batch.Batch] = new(Classifier)

// Examples describes a test batch with len(Labels) rows. Rows at index Rows and above are padding.
type Examples struct {
	Pixels  []uint8 // if non-nil, used as the input instead of Values
	Values  []float32
	Labels  []int
	Rows    int
	Epoch   int
	Samples []int
}

func (e Examples) toBatch() *batch.Batch {
	rows := len(e.Labels)
	step := batch.Step{Epoch: e.Epoch, Samples: e.Samples, Padded: rows - e.Rows}
	if step.Samples == nil {
		step.Samples = make([]int, rows)
		for i := range step.Samples {
			step.Samples[i] = i
		}
	}
	labels := make([]int64, rows)
	for i, l := range e.Labels {
		labels[i] = int64(l)
	}
	width := max(len(e.Values), len(e.Pixels)) / max(rows, 1)
	image := batch.Values("image", e.Values, width)
	if e.Pixels != nil {
		image = batch.Values("image", e.Pixels, width)
	}
	image.Rows = rows
	b, err := batch.From(step, image, batch.Values("label", labels))
	if err != nil {
		panic(err)
	}
	return b
}

// availableEngines returns the names of the matrix multiplication libraries that this machine supports.
func availableEngines(t testing.TB) (names []string) {
	t.Helper()
	t.Cleanup(func() { gemm.Use("", 1) })
	for _, name := range []string{"go", "vek", "openblas"} {
		if err := gemm.Use(name, 1); err != nil {
			t.Logf("without %s: %v", name, err)
		} else {
			names = append(names, name)
		}
	}
	return names
}

// useEngine selects the named matrix multiplication library until the test ends.
func useEngine(t testing.TB, name string) {
	t.Cleanup(func() { gemm.Use("", 1) })
	if err := gemm.Use(name, 1); err != nil {
		t.Fatal(err)
	}
}

// newMLPClassifier returns an initialized Classifier for an MLP with the given layer sizes.
func newMLPClassifier(t testing.TB, sizes ...int) *Classifier { return newClassifier(t, MLP(sizes...)) }

// newClassifier returns a Classifier for net, with its parameters allocated and initialized from seed 1.
func newClassifier(t testing.TB, net []Layer) *Classifier {
	t.Helper()
	c := &Classifier{Net: net}
	for _, p := range c.Params() {
		p.Value.Host, p.Grad.Host = make([]float32, p.Len()), make([]float32, p.Len())
	}
	if err := c.Init(1); err != nil {
		t.Fatal(err)
	}
	return c
}

func randomExamples(rows, width, classes int) Examples {
	r := rand.New(rand.NewPCG(3, 4))
	e := Examples{Values: make([]float32, rows*width), Labels: make([]int, rows), Rows: rows}
	for i := range e.Values {
		e.Values[i] = 2*r.Float32() - 1
	}
	for i := range e.Labels {
		e.Labels[i] = r.IntN(classes)
	}
	return e
}

func runStep(t testing.TB, c *Classifier, e Examples, scale float64) float64 {
	t.Helper()
	loss, err := c.Step(context.Background(), e.toBatch(), scale, func(int) {})
	if err != nil {
		t.Error(err)
	}
	return loss
}

func evaluate(t testing.TB, c *Classifier, e Examples) (s Score) {
	t.Helper()
	if err := c.Evaluate(context.Background(), e.toBatch(), &s); err != nil {
		t.Error(err)
	}
	return s
}

// copyGradients returns the gradients of all parameters of c, concatenated into a new slice.
func copyGradients(c *Classifier) (g []float32) {
	for _, p := range c.Params() {
		g = append(g, p.Grad.Host...)
	}
	return g
}

// referenceLoss computes the mean cross-entropy loss of an MLP in float64. params contains the weights and biases of
// all layers.
func referenceLoss(params []float64, sizes []int, e Examples) float64 {
	sum := 0.0
	for row := range e.Rows {
		rest, y := params, []float64{}
		for _, v := range e.Values[row*sizes[0] : (row+1)*sizes[0]] {
			y = append(y, float64(v))
		}
		for l, out := range sizes[1:] {
			x := y
			w, b := rest[:out*len(x)], rest[out*len(x):][:out]
			rest = rest[out*len(x)+out:]
			y = slices.Clone(b)
			for j := range y {
				for i, v := range x {
					y[j] += w[j*len(x)+i] * v
				}
				if l < len(sizes)-2 {
					y[j] = max(y[j], 0)
				}
			}
		}
		norm := 0.0
		for _, v := range y {
			norm += math.Exp(v)
		}
		sum += math.Log(norm) - y[e.Labels[row]]
	}
	return sum / float64(e.Rows)
}

// The loss that Step returns matches a float64 reference implementation, and the gradients match its central
// differences.
func TestStepMatchesNumericalGradients(t *testing.T) {
	for _, e := range availableEngines(t) {
		useEngine(t, e)
		for _, sizes := range [][]int{{3, 2}, {5, 7, 3}, {4, 33, 6, 3}} {
			const scale, before = 0.7, 0.25 // Step must add scale times the gradient to the initial value
			c, ex := newMLPClassifier(t, sizes...), randomExamples(9, sizes[0], sizes[len(sizes)-1])
			var params []float64
			for _, p := range c.Params() {
				for i, v := range p.Value.Host {
					params = append(params, float64(v))
					p.Grad.Host[i] = before
				}
			}
			if loss, want := runStep(t, c, ex, scale), referenceLoss(params, sizes, ex); math.Abs(loss-want) > 1e-6 {
				t.Errorf("%s %v: loss %v, want %v", e, sizes, loss, want)
			}
			for i, got := range copyGradients(c) {
				const h = 1e-5
				at := params[i]
				params[i] = at + h
				up := referenceLoss(params, sizes, ex)
				params[i] = at - h
				down := referenceLoss(params, sizes, ex)
				params[i] = at
				if want := before + scale*(up-down)/(2*h); math.Abs(float64(got)-want) > 1e-6 {
					t.Fatalf("%s %v: gradient %d is %v, want %v", e, sizes, i, got, want)
				}
			}
		}
	}
}

// crossEntropy returns the same loss and gradient as NumPy does in float64, even for extreme logits.
func TestCrossEntropy(t *testing.T) {
	for _, c := range []struct {
		scores []float32
		label  int
		loss   float64
		grad   []float32
	}{
		{[]float32{1, 2, 3}, 2, 0.4076059644443806, []float32{0.09003057, 0.24472847, -0.33475904}},
		{[]float32{1, 2, 3}, 0, 2.4076059644443806, []float32{-0.90996943, 0.24472847, 0.66524096}},
		{[]float32{0, 0}, 1, math.Ln2, []float32{0.5, -0.5}},
		{[]float32{7}, 0, 0, []float32{0}},
		{[]float32{1000, 0}, 0, 0, []float32{0, 0}},
		{[]float32{1000, 0}, 1, 1000, []float32{1, -1}},
		{[]float32{0, 1000}, 0, 1000, []float32{-1, 1}},
		{[]float32{-1000, -1000}, 0, math.Ln2, []float32{-0.5, 0.5}},
	} {
		d := make([]float32, len(c.scores))
		if loss := crossEntropy(c.scores, c.label, 1, d); math.Abs(loss-c.loss) > 1e-14 {
			t.Errorf("%v, label %d: loss %v, want %v", c.scores, c.label, loss, c.loss)
		}
		for j := range d {
			if math.Abs(float64(d[j]-c.grad[j])) > 1e-7 {
				t.Errorf("%v, label %d: gradient %v, want %v", c.scores, c.label, d, c.grad)
				break
			}
		}
	}
	if loss := crossEntropy([]float32{float32(math.NaN()), 1}, 1, 1, make([]float32, 2)); !math.IsNaN(loss) {
		t.Errorf("the loss of a NaN is %v", loss)
	}
}

// If a batch is split into unequal parts and each part is scaled by its fraction of the rows, the accumulated
// gradients equal those of the whole batch.
func TestAccumulatedGradientsMatchWholeBatch(t *testing.T) {
	const rows = 23
	e := randomExamples(rows, 20, 4)
	whole := newMLPClassifier(t, 20, 17, 4)
	loss := runStep(t, whole, e, 1)
	want := copyGradients(whole)
	for _, cuts := range [][]int{{0, 23}, {0, 11, 23}, {0, 0, 23}, {0, 1, 2, 20, 23}} {
		c := newMLPClassifier(t, 20, 17, 4)
		sum := 0.0
		for i, start := range cuts[:len(cuts)-1] {
			n := cuts[i+1] - start
			share := Examples{Values: e.Values[start*20 : (start+n)*20], Labels: e.Labels[start : start+n], Rows: n}
			scale := float64(n) / rows
			sum += scale * runStep(t, c, share, scale)
		}
		if math.Abs(sum-loss) > 1e-6 {
			t.Errorf("cut at %v: loss %v, want %v", cuts, sum, loss)
		}
		for i, g := range copyGradients(c) {
			if math.Abs(float64(g-want[i])) > 1e-6 {
				t.Fatalf("cut at %v: gradient %d is %v, want %v", cuts, i, g, want[i])
			}
		}
	}
}

// Padding rows do not affect the loss, the gradients or the score, even if they contain NaNs and invalid labels.
func TestPaddingIsIgnored(t *testing.T) {
	plain, padded := newMLPClassifier(t, 6, 5, 3), newMLPClassifier(t, 6, 5, 3)
	e := randomExamples(7, 6, 3)
	long := e
	long.Values = append(slices.Clone(e.Values), slices.Repeat([]float32{float32(math.NaN())}, 2*6)...)
	long.Labels = append(slices.Clone(e.Labels), 99, -1)
	if a, b := runStep(t, plain, e, 1), runStep(t, padded, long, 1); a != b {
		t.Errorf("the loss is %v with padding, but %v without", b, a)
	}
	if !slices.Equal(copyGradients(plain), copyGradients(padded)) {
		t.Error("the gradients differ")
	}
	if a, b := evaluate(t, plain, e), evaluate(t, padded, long); !reflect.DeepEqual(a, b) {
		t.Errorf("Evaluate: %+v with padding, %+v without", b, a)
	}
}

// If all rows are padding, the loss and the gradients are zero, but Step still reports every parameter as ready.
func TestBatchWithOnlyPadding(t *testing.T) {
	for _, e := range []Examples{
		{},
		{Values: []float32{1, 2, 3, 4, 5, 6}, Labels: []int{0}},
		{Pixels: make([]uint8, 12), Labels: []int{0, 9}},
	} {
		c := newMLPClassifier(t, 6, 5, 3)
		var order []int
		loss, err := c.Step(t.Context(), e.toBatch(), 1, func(i int) { order = append(order, i) })
		if loss != 0 || err != nil || !slices.Equal(order, []int{3, 2, 1, 0}) {
			t.Errorf("%+v: loss %v, error %v, ready in the order %v", e, loss, err, order)
		}
		for i, g := range copyGradients(c) {
			if g != 0 {
				t.Fatalf("gradient %d is %v, want 0", i, g)
			}
		}
		if score := evaluate(t, c, e); score.Classes != nil || score.Loss != 0 {
			t.Errorf("Evaluate: got %+v, want an empty score", score)
		}
	}
}

// Step calls the ready callback for each parameter in reverse order, after the parameter's gradient is complete and
// before the gradients of earlier layers are computed.
func TestParamsBecomeReadyInReverseOrder(t *testing.T) {
	c, e := newMLPClassifier(t, 6, 5, 4, 3), randomExamples(8, 6, 3)
	at := map[int][]float32{}
	var order []int
	if _, err := c.Step(t.Context(), e.toBatch(), 1, func(i int) {
		order = append(order, i)
		at[i] = slices.Clone(c.Params()[i].Grad.Host)
		for below, p := range c.Params()[:i/2*2] { // each layer has two parameters
			if slices.ContainsFunc(p.Grad.Host, func(g float32) bool { return g != 0 }) {
				t.Errorf("parameter %d has a gradient before parameter %d was ready", below, i)
			}
		}
	}); err != nil {
		t.Fatal(err)
	}
	if !slices.Equal(order, []int{5, 4, 3, 2, 1, 0}) {
		t.Errorf("parameters became ready in the order %v, want last to first", order)
	}
	for i, p := range c.Params() {
		if !slices.Equal(at[i], p.Grad.Host) {
			t.Errorf("the gradient of %s changed after it was ready", p.Name)
		}
	}
}

func TestClassifierRejectsInvalidBatches(t *testing.T) {
	step := batch.Step{Samples: []int{7, 8}}
	values, labels := batch.Values("image", make([]float32, 12), 6), batch.Values("label", []int8{0, 1})
	half := batch.Values("image", make([]uint16, 12), 6)
	half.Type = batch.Float16
	for want, columns := range map[string][]batch.Column{
		"row 1 has label 3, but the model has 3 classes; labels must be between 0 and 2": {values, batch.Values("label", []uint16{2, 3})},
		"row 0 has label -1":                            {values, batch.Values("label", []int32{-1, 0})},
		"fc1 expects 6 input values per row, but got 7": {batch.Values("image", make([]float32, 14), 7), labels},
		"invalid input column image float16[6]":         {half, labels},
		`no column "image" (available columns: [label int8]); rename the intended column to "image", or put its name in the Image field of an nn.Classifier`:       {labels},
		`no column "label" (available columns: [image float32[6]]); rename the intended column to "label", or put its name in the Label field of an nn.Classifier`: {values},
		"invalid input column image uint8[-1]": {batch.Ragged("image", make([][]uint8, 2)), labels},
		"invalid label column label float32":   {values, batch.Values("label", make([]float32, 2))},
		"invalid label column label int64[1]":  {values, batch.Values("label", make([]int64, 2), 1)},
	} {
		b, err := batch.From(step, columns...)
		if err != nil {
			t.Fatal(err)
		}
		m := newMLPClassifier(t, 6, 5, 3)
		if _, err := m.Step(t.Context(), b, 1, func(int) { t.Errorf("%s: ready was called for an invalid batch", want) }); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("Step: got error %v, want %q", err, want)
		}
		if slices.ContainsFunc(copyGradients(m), func(g float32) bool { return g != 0 }) {
			t.Errorf("%s: gradients have changed", want)
		}
		var score Score
		if err := m.Evaluate(t.Context(), b, &score); err == nil || score.Classes != nil {
			t.Errorf("%s: Evaluate: %v, %+v", want, err, score)
		}
	}
	var label *LabelError
	_, err := newMLPClassifier(t, 6, 3).Step(t.Context(), Examples{Values: make([]float32, 12), Labels: []int{0, 7}, Rows: 2}.toBatch(), 1, nil)
	if !errors.As(err, &label) || *label != (LabelError{Row: 1, Label: 7, Classes: 3}) {
		t.Errorf("got %#v, want a LabelError for row 1, label 7 and 3 classes", err)
	}
	ctx, cancel := context.WithCancelCause(t.Context())
	cause := errors.New("enough")
	cancel(cause)
	if _, err := newMLPClassifier(t, 6, 3).Step(ctx, Examples{}.toBatch(), 1, nil); !errors.Is(err, cause) {
		t.Errorf("with a cancelled context: %v", err)
	}
}

func TestUint8PixelsAreDividedBy255(t *testing.T) {
	a, b, e := newMLPClassifier(t, 256, 3), newMLPClassifier(t, 256, 3), Examples{Labels: []int{1}, Rows: 1}
	pixels, values := e, e
	for p := range 256 {
		pixels.Pixels = append(pixels.Pixels, uint8(p))
		values.Values = append(values.Values, float32(p)/255)
	}
	if la, lb := runStep(t, a, pixels, 1), runStep(t, b, values, 1); la != lb || !slices.Equal(copyGradients(a), copyGradients(b)) {
		t.Errorf("loss %v of pixels, %v of values", la, lb)
	}
}

func TestPredictAndEvaluate(t *testing.T) {
	// The only layer has an identity weight matrix and zero bias, so the logits equal the input.
	c := newMLPClassifier(t, 3, 3)
	clear(c.Params()[1].Value.Host)
	for i := range 9 {
		c.Params()[0].Value.Host[i] = 0
		if i%4 == 0 {
			c.Params()[0].Value.Host[i] = 1
		}
	}
	e := Examples{Values: []float32{1, 2, 3 /**/, 5, 4, 5 /**/, 0, 0, 0 /**/, -3, -2, -1 /* padding */, 0, 9, 0}, Labels: []int{2, 2, 1, 0, 1}, Rows: 4}
	classes, err := c.Predict(t.Context(), e.toBatch(), []int{-7})
	if want := []int{-7, 2, 0, 0, 2}; !slices.Equal(classes, want) || err != nil {
		t.Errorf("Predict: %v, %v, want %v", classes, err, want)
	}
	score := evaluate(t, c, e)
	loss := 0.4076059644443806 + math.Log(2+math.Exp(-1)) + math.Log(3) + 2.4076059644443806
	if want := []Tally{{1, 0}, {1, 0}, {2, 1}}; !slices.Equal(score.Classes, want) || math.Abs(score.Loss-loss) > 1e-12 {
		t.Errorf("Evaluate: %+v, want %v, loss %v", score, want, loss)
	}
	e.Labels = []int{99, 99, 99, 99, 99}
	if _, err := c.Predict(t.Context(), e.toBatch(), nil); err != nil {
		t.Errorf("Predict without labels: %v", err)
	}
}

// Gradients are bitwise identical for every GOMAXPROCS setting, even when two models run concurrently.
func TestGradientsAreDeterministic(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(0))
	for _, e := range availableEngines(t) {
		useEngine(t, e)
		var want []float32
		for _, procs := range []int{1, 2, 5} {
			runtime.GOMAXPROCS(procs)
			models := []*Classifier{newMLPClassifier(t, 784, 100, 10), newMLPClassifier(t, 784, 100, 10)}
			var ranks sync.WaitGroup
			for _, c := range models {
				ranks.Go(func() {
					for n := range 4 {
						runStep(t, c, randomExamples(64-n, 784, 10), 1)
					}
				})
			}
			ranks.Wait()
			for _, c := range models {
				if want == nil {
					want = copyGradients(c)
				}
				if !slices.Equal(copyGradients(c), want) {
					t.Errorf("%s: the gradients differ with GOMAXPROCS %d", e, procs)
				}
			}
		}
	}
}

func TestClassifierInit(t *testing.T) {
	values := func(seed uint64) (v []float32) {
		c := newMLPClassifier(t, 100, 50, 10)
		if err := c.Init(seed); err != nil {
			t.Fatal(err)
		}
		for _, p := range c.Params() {
			bound := float32(0.1) // 1/√100
			if strings.HasPrefix(p.Name, "fc2") {
				bound = float32(1 / math.Sqrt(50))
			}
			low, high := slices.Min(p.Value.Host), slices.Max(p.Value.Host)
			if low < -bound || high > bound || len(p.Value.Host) > 100 && (low > -0.95*bound || high < 0.95*bound) {
				t.Errorf("%s lies between %v and %v, want ±%v", p.Name, low, high, bound)
			}
			v = append(v, p.Value.Host...)
		}
		return v
	}
	if !slices.Equal(values(7), values(7)) {
		t.Error("equal seeds give different values")
	}
	if slices.Equal(values(7), values(8)) {
		t.Error("different seeds give equal values")
	}
	c := &Classifier{Net: MLP(2, 1)}
	if err := c.Init(1); err == nil || !strings.Contains(err.Error(), "fc1.weight") {
		t.Errorf("Init with unallocated parameters: got %v, want an error that names fc1.weight", err)
	}
}

func TestMLPParamNamesAndShapes(t *testing.T) {
	var got []string
	for _, p := range newMLPClassifier(t, 784, 512, 10).Params() {
		got = append(got, fmt.Sprint(p.Name, p.Shape))
	}
	if want := []string{"fc1.weight[512 784]", "fc1.bias[512]", "fc2.weight[10 512]", "fc2.bias[10]"}; !slices.Equal(got, want) {
		t.Errorf("Params() = %v, want %v", got, want)
	}
}

// Once a model has processed its largest batch, Step, Evaluate and Predict do not allocate. OpenBLAS is an exception:
// each matrix multiplication allocates its argument list, and sometimes more under the race detector.
func TestMLPDoesNotAllocateAfterWarmup(t *testing.T) {
	for _, e := range availableEngines(t) {
		useEngine(t, e)
		c, ready, ctx := newMLPClassifier(t, 784, 32, 10), func(int) {}, t.Context()
		large, small := randomExamples(32, 784, 10), randomExamples(5, 784, 10)
		classes, score := make([]int, 0, 32), evaluate(t, c, large)
		runStep(t, c, large, 1)
		allowed := 0.0
		if strings.HasPrefix(e, "openblas") {
			allowed = 2 * 2 * (5 + 2 + 2)
		}
		batches := []*batch.Batch{large.toBatch(), small.toBatch()}
		if n := testing.AllocsPerRun(10, func() {
			for _, b := range batches {
				c.Step(ctx, b, 1, ready)
				c.Evaluate(ctx, b, &score)
				c.Predict(ctx, b, classes)
			}
		}); n > allowed {
			t.Errorf("%s: %v allocations, want at most %v", e, n, allowed)
		}
	}
}

func TestSetBLAS(t *testing.T) {
	useEngine(t, "")
	automatic := BLAS()
	for _, c := range []struct{ name, want string }{{"go", "go"}, {"vek", "vek ("}, {"openblas", "openblas "}, {"", automatic}} {
		if err := SetBLAS(c.name, 1); err != nil {
			t.Logf("without %s: %v", c.name, err)
			if c.name == "go" || c.name == "" || !strings.Contains(err.Error(), c.name) {
				t.Error(err)
			}
		} else if !strings.HasPrefix(BLAS(), c.want) {
			t.Errorf("SetBLAS(%q) chose %s", c.name, BLAS())
		}
	}
	before := BLAS()
	if err := SetBLAS("mkl", 1); err == nil || !strings.Contains(err.Error(), `"mkl"`) || BLAS() != before {
		t.Errorf("SetBLAS(mkl): %v, and BLAS is %s", err, BLAS())
	}
}

func TestMLPAndCNNPanicOnInvalidSizes(t *testing.T) {
	for _, sizes := range [][]int{nil, {3}, {3, 0}, {-1, 3}} {
		func() {
			defer func() {
				if recover() == nil {
					t.Errorf("MLP(%v) did not panic", sizes)
				}
			}()
			MLP(sizes...)
		}()
	}
	for _, sizes := range [][4]int{{0, 28, 28, 10}, {1, 15, 28, 10}, {1, 28, 15, 10}, {1, 28, 28, 0}} {
		func() {
			defer func() {
				if recover() == nil {
					t.Errorf("CNN of %v did not panic", sizes)
				}
			}()
			CNN(sizes[0], sizes[1], sizes[2], sizes[3])
		}()
	}
}
