package optim

import (
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
	"github.com/shardfeed/shardfeed/trainer"
)

// optimizer is the interface that these tests use for both SGD and AdamW.
type optimizer interface {
	trainer.Optimizer
	Norm() float64
}

var (
	_ optimizer = new(SGD)
	_ optimizer = new(AdamW)
)

// optimizerFactories maps test case names to constructors for differently configured optimizers.
var optimizerFactories = map[string]func() optimizer{
	"sgd":          func() optimizer { return &SGD{LR: Linear(0.1, 9)} },
	"sgd momentum": func() optimizer { return &SGD{LR: Linear(0.1, 9), Momentum: 0.9} },
	"sgd decay":    func() optimizer { return &SGD{LR: Linear(0.1, 9), WeightDecay: 0.1, Decay: IsWeight} },
	"sgd nesterov": func() optimizer {
		return &SGD{LR: Linear(0.1, 9), Momentum: 0.9, Nesterov: true, WeightDecay: 0.1, Clip: Clip{Norm: 2}}
	},
	"sgd value":      func() optimizer { return &SGD{LR: Linear(0.1, 9), Momentum: 0.5, Clip: Clip{Value: 1.5}} },
	"adamw":          func() optimizer { return &AdamW{LR: Linear(0.1, 9)} },
	"adamw tiny eps": func() optimizer { return &AdamW{LR: Linear(0.1, 9), Betas: [2]float64{0.9, 0.999}, Eps: 1e-20} },
	"adamw all": func() optimizer {
		return &AdamW{LR: Linear(0.1, 9), Betas: [2]float64{0.5, 0.9}, Eps: 1e-4, WeightDecay: 0.1, Decay: IsWeight, Clip: Clip{Norm: 2, Value: 0.01}}
	},
}

// referenceOptimizer is a scalar implementation of SGD and AdamW. Its explicit float32 conversions keep the compiler
// from fusing multiplications and additions.
type referenceOptimizer struct{ firstMoment, secondMoment map[int]float32 }

func (w *referenceOptimizer) update(o optimizer, u hostUpdate) {
	set, scale := commonSettings(o), u.Scale
	var sum float64
	for _, p := range u.Params {
		for _, g := range u.Grad[p.From:p.To] {
			sum += float64(g) * float64(g)
		}
	}
	if norm := math.Abs(u.Scale) * math.Sqrt(sum); set.clip.Norm > 0 && set.clip.Norm/(norm+1e-6) < 1 {
		scale *= set.clip.Norm / (norm + 1e-6)
	}
	for _, p := range u.Params {
		decay := set.weightDecay
		if set.decay != nil && !set.decay(p) {
			decay = 0
		}
		for i := p.From; i < p.To; i++ {
			g := float32(float32(scale) * u.Grad[i])
			if limit := float32(set.clip.Value); limit > 0 {
				g = min(max(g, -limit), limit)
			}
			switch o := o.(type) {
			case *SGD:
				w.applySGD(o, i, &u.Value[i], g, float32(decay), float32(set.lr(u.Step)))
			case *AdamW:
				w.applyAdamW(o, i, &u.Value[i], g, decay, set.lr(u.Step), u.Step+1)
			}
		}
	}
}

func (w *referenceOptimizer) applySGD(o *SGD, i int, v *float32, g, decay, rate float32) {
	if decay != 0 {
		g += float32(decay * *v)
	}
	if mu := float32(o.Momentum); mu != 0 {
		w.firstMoment[i] = float32(mu*w.firstMoment[i]) + g
		if o.Nesterov {
			g += float32(mu * w.firstMoment[i])
		} else {
			g = w.firstMoment[i]
		}
	}
	*v -= float32(rate * g)
}

func (w *referenceOptimizer) applyAdamW(o *AdamW, i int, v *float32, g float32, decay, rate float64, t int) {
	betas, eps := o.Betas, o.Eps
	if betas[1] == 0 {
		betas, eps = [2]float64{0.9, 0.999}, 1e-8
	}
	if decay != 0 {
		*v *= float32(1 - rate*decay)
	}
	w.firstMoment[i] += float32(float32(1-betas[0]) * (g - w.firstMoment[i]))
	w.secondMoment[i] = float32(float32(betas[1])*w.secondMoment[i]) + float32(float32(float32(1-betas[1])*g)*g)
	root := math.Sqrt(1 - math.Pow(betas[1], float64(t)))
	under := float32(math.Sqrt(float64(w.secondMoment[i]))) + float32(eps*root)
	*v -= float32(float32(rate*root/(1-math.Pow(betas[0], float64(t)))) * (w.firstMoment[i] / under))
}

func commonSettings(o optimizer) settings {
	switch o := o.(type) {
	case *SGD:
		return settings{o.LR, o.WeightDecay, o.Decay, o.Clip}
	case *AdamW:
		return settings{o.LR, o.WeightDecay, o.Decay, o.Clip}
	}
	panic("another optimizer")
}

// makeParams returns contiguous parameter ranges with the given lengths, alternating between weights and biases.
func makeParams(lengths ...int) (params []trainer.ParamRange) {
	end := 0
	for i, n := range lengths {
		shape := []int{n, 1}
		if i%2 == 1 {
			shape = []int{n}
		}
		params = append(params, trainer.ParamRange{Name: fmt.Sprint("p", i), Shape: shape, From: end, To: end + n})
		end += n
	}
	return params
}

// fillGradients fills g with small random integers, so that the gradient norm does not depend on the summation order.
func fillGradients(g []float32, step int) {
	r := rand.New(rand.NewPCG(2, uint64(step)))
	for i := range g {
		g[i] = float32(r.IntN(9) - 4)
	}
}

// runUpdates updates value in place for the given number of steps, starting at step first. The gradients are random,
// and are seeded by the step number.
func runUpdates(t *testing.T, o optimizer, value []float32, first, steps int, scale float64, params []trainer.ParamRange) {
	t.Helper()
	grad := make([]float32, len(value))
	for step := first; step < first+steps; step++ {
		fillGradients(grad, step)
		if err := o.Update(hostUpdate{Step: step, Value: value, Grad: grad, Scale: scale, Params: params}.toTrainerUpdate()); err != nil {
			t.Fatal(err)
		}
	}
}

// largeParam is a parameter length that fills many vector registers exactly.
const largeParam = 1024

// initialValues returns n normally distributed values from a fixed seed.
func initialValues(n int) []float32 {
	r, value := rand.New(rand.NewPCG(1, 1)), make([]float32, n)
	for i := range value {
		value[i] = float32(r.NormFloat64())
	}
	return value
}

func TestUpdateMatchesReferenceImplementation(t *testing.T) {
	for name, make := range optimizerFactories {
		for _, lengths := range [][]int{{0}, {1}, {7, 3}, {largeParam - 1}, {largeParam}, {largeParam + 1}, {40, 0, 2*largeParam + 33, 5}} {
			parts := makeParams(lengths...)
			o, slow := make(), &referenceOptimizer{map[int]float32{}, map[int]float32{}}
			value := initialValues(parts[len(parts)-1].To)
			want, grad := slices.Clone(value), slices.Clone(value)
			for step := range 10 {
				fillGradients(grad, step)
				u := hostUpdate{Step: step, Value: want, Grad: slices.Clone(grad), Scale: 0.3, Params: parts}
				slow.update(o, u)
				u.Value, u.Grad = value, grad
				if err := o.Update(u.toTrainerUpdate()); err != nil {
					t.Fatal(err)
				}
				if !slices.Equal(value, want) {
					t.Fatalf("%s, parts of %v: step %d differs from the formula", name, lengths, step)
				}
				if slices.ContainsFunc(grad, func(g float32) bool { return g != 0 }) {
					t.Fatalf("%s, parts of %v: gradients are left after step %d", name, lengths, step)
				}
			}
		}
	}
}

// SGD matches a worked example in which all numbers are exact in binary. With gradients 1, 2 and 4 and a momentum of
// 0.5, the momentum buffer is 1, 2.5 and 5.25.
func TestSGDMatchesWorkedExample(t *testing.T) {
	o := &SGD{LR: Constant(0.25), Momentum: 0.5}
	value, grad := []float32{1}, []float32{0}
	for step, want := range []float32{0.75, 0.125, -1.1875} {
		grad[0] = []float32{1, 2, 4}[step]
		err := o.Update(hostUpdate{Step: step, Value: value, Grad: grad, Scale: 1, Params: makeParams(1)}.toTrainerUpdate())
		if err != nil || value[0] != want {
			t.Errorf("after step %d: %v, %v, want %v", step, value[0], err, want)
		}
	}
	if got := hostState(o)[momentumKey]; got[0] != 5.25 {
		t.Errorf("the momentum is %v, want 5.25", got)
	}
}

// The zero values of SGD and AdamW use PyTorch's default learning rate of 0.001. AdamW's first step moves a parameter
// by the learning rate, regardless of the gradient's magnitude.
func TestDefaultLearningRate(t *testing.T) {
	for _, c := range []struct {
		optimizer
		want float64
	}{{new(SGD), 0.001 * 4}, {new(AdamW), 0.001}} {
		value, grad := []float32{0}, []float32{4}
		err := c.Update(hostUpdate{Value: value, Grad: grad, Scale: 1, Params: makeParams(1)}.toTrainerUpdate())
		if err != nil || !isClose(float64(value[0]), -c.want, 1e-6) {
			t.Errorf("%T: %v, %v, want -%v: PyTorch's rate is 0.001", c.optimizer, value[0], err, c.want)
		}
	}
}

// An optimizer update produces bit-identical results regardless of how the values are divided into parameters.
func TestUpdateIsIndependentOfParamBoundaries(t *testing.T) {
	const n = 3*largeParam + 17
	for name, make := range optimizerFactories {
		if commonSettings(make()).decay != nil {
			continue // selective weight decay depends on the parameter boundaries
		}
		whole, value := make(), initialValues(n)
		runUpdates(t, whole, value, 0, 8, 1, makeParams(n))
		for _, lengths := range [][]int{{1, n - 1}, {largeParam, largeParam, largeParam, 17}, {33, 0, 2, 1500, n - 1535}, slices.Repeat([]int{1}, n)} {
			parts, cutValue := make(), initialValues(n)
			runUpdates(t, parts, cutValue, 0, 8, 1, makeParams(lengths...))
			if !slices.Equal(cutValue, value) || !maps.EqualFunc(hostState(parts), hostState(whole), slices.Equal[[]float32]) {
				t.Errorf("%s: the result with %d parameters differs from that with one", name, len(lengths))
			}
		}
	}
}

// Adjacent parameters with the same weight decay are merged into one Run.
func TestAdjacentParamsAreMerged(t *testing.T) {
	for _, c := range []struct {
		weightDecay float64
		decay       func(trainer.ParamRange) bool
		parts       []trainer.ParamRange
		want        [][2]int
	}{
		{1, nil, makeParams(3, 2, 4, 1), [][2]int{{0, 10}}},
		{1, IsWeight, makeParams(3, 2, 4, 1), [][2]int{{0, 3}, {3, 5}, {5, 9}, {9, 10}}},
		{0, IsWeight, makeParams(3, 2, 4, 1), [][2]int{{0, 10}}},
		{1, func(p trainer.ParamRange) bool { return p.Name > "p1" }, makeParams(3, 2, 4, 1), [][2]int{{0, 5}, {5, 10}}},
		{1, nil, slices.Delete(makeParams(3, 2, 4, 1), 1, 2), [][2]int{{0, 3}, {5, 10}}},
		{1, nil, makeParams(0, 0), [][2]int{{0, 0}}},
		{1, nil, nil, nil},
	} {
		value := make([]float32, 2*largeParam)
		u := hostUpdate{Value: value, Grad: value, Params: c.parts}.toTrainerUpdate()
		step, _, err := new(optimizerBase).prepareStep(u, settings{weightDecay: c.weightDecay, decay: c.decay})
		if err != nil {
			t.Fatal(err)
		}
		var got [][2]int
		for _, r := range step.Runs {
			got = append(got, [2]int{r.From, r.To})
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%v: pieces %v, want %v", c.parts, got, c.want)
		}
	}
}

// A parameter that is omitted from Update.Params keeps its value, gradient and optimizer state.
func TestOmittedParamsAreUnchanged(t *testing.T) {
	for name, make := range optimizerFactories {
		all := makeParams(5, 7, 40, 3)
		o, value := make(), initialValues(55)
		runUpdates(t, o, value, 0, 2, 1, all)
		before, states := slices.Clone(value), map[string][]float32{}
		for name, s := range hostState(o) {
			states[name] = slices.Clone(s)
		}
		u := hostUpdate{Step: 2, Value: value, Grad: initialValues(55), Scale: 1, Params: []trainer.ParamRange{all[0], all[2]}}
		if err := o.Update(u.toTrainerUpdate()); err != nil {
			t.Fatal(err)
		}
		states["value"], states["gradients"] = before, initialValues(55)
		now := hostState(o)
		if now == nil {
			now = map[string][]float32{}
		}
		now["value"], now["gradients"] = value, u.Grad
		for of, was := range states {
			for i, p := range all {
				if same := slices.Equal(now[of][p.From:p.To], was[p.From:p.To]); same != (i%2 == 1) {
					t.Errorf("%s: %s of %s: unchanged %v", name, of, p.Name, same)
				}
			}
		}
	}
}

// Setting Update.Scale is equivalent to multiplying the gradients by that factor beforehand.
func TestScaleMatchesPrescaledGradients(t *testing.T) {
	for name, make := range optimizerFactories {
		a, b := make(), make()
		value, other := initialValues(70), initialValues(70)
		for step := range 5 {
			u := hostUpdate{Step: step, Value: value, Grad: initialValues(70), Scale: -0.25, Params: makeParams(33, 37)}
			if err := a.Update(u.toTrainerUpdate()); err != nil {
				t.Fatal(err)
			}
			u.Value, u.Grad, u.Scale = other, initialValues(70), 1
			for i := range u.Grad {
				u.Grad[i] *= -0.25
			}
			if err := b.Update(u.toTrainerUpdate()); err != nil {
				t.Fatal(err)
			}
		}
		if !slices.Equal(value, other) || a.Norm() != b.Norm() {
			t.Errorf("%s: the result with Scale differs from that with scaled gradients", name)
		}
	}
}

func TestNormReturnsScaledGradientNorm(t *testing.T) {
	for _, n := range []int{0, 1, 3, 4, 5, 1003} {
		u := hostUpdate{Value: initialValues(n), Grad: initialValues(n), Scale: -3, Params: makeParams(n/3, n-n/3)}
		want := 0.0
		for _, g := range u.Grad {
			want = math.Hypot(want, 3*float64(g))
		}
		o := &SGD{Clip: Clip{Norm: math.Inf(1)}}
		free := &SGD{}
		value := slices.Clone(u.Value)
		if err := free.Update(hostUpdate{Value: value, Grad: slices.Clone(u.Grad), Scale: -3, Params: u.Params}.toTrainerUpdate()); err != nil {
			t.Fatal(err)
		}
		if err := o.Update(u.toTrainerUpdate()); err != nil || !isClose(o.Norm(), want, 1e-12) {
			t.Errorf("%d gradients: the norm is %v, %v, want %v", n, o.Norm(), err, want)
		}
		if !slices.Equal(u.Value, value) || free.Norm() != 0 {
			t.Errorf("%d gradients: the norm changed the update, or is %v without Clip", n, free.Norm())
		}
	}
}

// Clipping by norm is correct even for gradients whose squares overflow float32. As in PyTorch, 1e-6 is added to the
// norm, which matters only when the norm is tiny.
func TestClipByNorm(t *testing.T) {
	for _, c := range []struct {
		grad  float32
		bound float64
		share float64 // fraction of the gradient that remains after clipping
	}{
		{0.5, 1, 1},
		{4, 1, 1 / (4 + 1e-6)},
		{1e30, 1, 1e-30},
		{math.MaxFloat32, 1, 1 / math.MaxFloat32},
		{1e-18, 1, 1},
		{1e-6, 1e-6, 0.5},
		{0, 1, 1},
	} {
		u := hostUpdate{Value: []float32{0}, Grad: []float32{-c.grad}, Scale: 1, Params: makeParams(1)}
		o := &SGD{LR: Constant(1), Clip: Clip{Norm: c.bound}}
		if err := o.Update(u.toTrainerUpdate()); err != nil {
			t.Fatal(err)
		}
		if want := c.share * float64(c.grad); !isClose(float64(u.Value[0]), want, 1e-6) || o.Norm() != float64(c.grad) {
			t.Errorf("a gradient of %g with the bound %g: the norm is %g, the change %g, want %g", c.grad, c.bound, o.Norm(), u.Value[0], want)
		}
	}
}

// Without gradients, the state decays to exactly 0, instead of getting stuck at a subnormal number.
func TestStateNeverBecomesSubnormal(t *testing.T) {
	const n, smallestNormal = 11, 0x1p-126 // 11 values reach both the assembly and the plain loop
	for _, o := range []optimizer{&SGD{Momentum: 0.9}, &AdamW{Betas: [2]float64{0.9, 0.9}}} {
		u := hostUpdate{Value: initialValues(n), Grad: initialValues(n), Scale: 1, Params: makeParams(n)}
		smallest := math.Inf(1)
		for ; u.Step < 1000; u.Step++ {
			if err := o.Update(u.toTrainerUpdate()); err != nil {
				t.Fatal(err)
			}
			for _, state := range hostState(o) {
				for _, v := range state {
					if v != 0 {
						smallest = min(smallest, math.Abs(float64(v)))
					}
				}
			}
		}
		if smallest < smallestNormal || smallest > 2*smallestNormal {
			t.Errorf("%T: the smallest nonzero state was %g, want just above %g", o, smallest, smallestNormal)
		}
	}
}

// With a constant gradient g, each update of AdamW is lr·g/(g+Eps), even if (1-β₂)·g² is subnormal.
func TestAdamWWithTinyGradients(t *testing.T) {
	const n, steps = 11, 1000 // 11 values reach both the assembly and the plain loop
	for _, beta2 := range []float64{0.99, 0.999, 0.99999} {
		for _, eps := range []float64{1e-8, 1e-15, 1e-16, 1e-17, 1e-20, 1e-30} {
			for _, g := range []float64{1e-12, 3e-17, 3e-18, 1e-18} {
				o := &AdamW{Eps: eps, Betas: [2]float64{0.9, beta2}}
				u := hostUpdate{Value: make([]float32, n), Scale: 1, Params: makeParams(n)}
				for u.Step = range steps {
					u.Grad = slices.Repeat([]float32{float32(g)}, n)
					if err := o.Update(u.toTrainerUpdate()); err != nil {
						t.Fatal(err)
					}
				}
				got, want := float64(u.Value[0]), -g/(g+eps)
				if math.Abs(got/want-1) > 0.005 || u.Value[0] != u.Value[n-1] {
					t.Errorf("β₂ %g, Eps %g, gradient %g: the values are %v, want %g", beta2, eps, g, u.Value, want)
				}
			}
		}
	}
}

// An optimizer restored from saved state produces bit-identical results to one that was never interrupted.
func TestRestoreMatchesUninterruptedRun(t *testing.T) {
	for name, make := range optimizerFactories {
		for stop := range 4 {
			whole, first, rest := make(), make(), make()
			a, b := initialValues(40), initialValues(40)
			runUpdates(t, whole, a, 0, 6, 1, makeParams(33, 7))
			runUpdates(t, first, b, 0, stop, 1, makeParams(33, 7))
			state := map[string][]float32{}
			for name, v := range hostState(first) {
				state[name] = slices.Clone(v)
			}
			if err := rest.Restore(state); err != nil {
				t.Fatal(err)
			}
			for _, v := range state {
				clear(v) // Restore must have made a copy
			}
			runUpdates(t, rest, b, stop, 6-stop, 1, makeParams(33, 7))
			if !slices.Equal(a, b) {
				t.Errorf("%s restored at %d differs", name, stop)
			}
		}
	}
}

func TestRestoringEmptyStateResetsOptimizer(t *testing.T) {
	for name, make := range optimizerFactories {
		o, fresh, a, b := make(), make(), initialValues(40), initialValues(40)
		runUpdates(t, o, initialValues(40), 0, 3, 1, makeParams(40))
		if err := o.Restore(map[string][]float32{}); err != nil {
			t.Fatal(err)
		}
		if len(hostState(o)) > 0 {
			t.Errorf("%s: the state is %v after restoring an empty one", name, hostState(o))
		}
		runUpdates(t, o, a, 0, 3, 1, makeParams(40))
		runUpdates(t, fresh, b, 0, 3, 1, makeParams(40))
		if !slices.Equal(a, b) {
			t.Errorf("%s: the old state still has an effect after restoring an empty one", name)
		}
	}
}

// State uses PyTorch's key names, and returns live slices in a new map, so deleting a key doesn't affect the
// optimizer.
func TestState(t *testing.T) {
	for _, c := range []struct {
		optimizer
		want []string
	}{
		{new(SGD), nil},
		{&SGD{Momentum: 0.9}, []string{"momentum"}},
		{new(AdamW), []string{"exp_avg", "exp_avg_sq"}},
	} {
		if got := hostState(c.optimizer); len(got) > 0 {
			t.Errorf("%T: the state before the first update is %v", c.optimizer, got)
		}
		runUpdates(t, c, initialValues(9), 0, 1, 1, makeParams(4, 5))
		state := hostState(c.optimizer)
		if got := slices.Sorted(maps.Keys(state)); !slices.Equal(got, c.want) {
			t.Errorf("%T: the state is %q, want %q", c.optimizer, got, c.want)
		}
		for _, name := range c.want {
			if len(state[name]) != 9 {
				t.Errorf("%T: %d values of %s, want 9", c.optimizer, len(state[name]), name)
			}
			before := slices.Clone(state[name])
			runUpdates(t, c, initialValues(9), 1, 1, 1, makeParams(4, 5))
			if slices.Equal(state[name], before) {
				t.Errorf("%T: the update did not change %s", c.optimizer, name)
			}
			delete(state, name)
			if hostState(c.optimizer)[name] == nil {
				t.Errorf("%T: deleting %s from the map deleted it from the optimizer", c.optimizer, name)
			}
		}
	}
}

// Update rejects invalid arguments and settings without changing the parameters, gradients, optimizer state or
// reported gradient norm.
func TestUpdateErrors(t *testing.T) {
	nan, inf := math.NaN(), math.Inf(1)
	for want, corrupt := range map[string]func(*SGD, *hostUpdate){
		"values (5) does not match the number of gradients (4)": func(_ *SGD, u *hostUpdate) { u.Grad = u.Grad[:4] },
		`5 values for "momentum", but this model requires 4`:    func(_ *SGD, u *hostUpdate) { u.Value, u.Grad, u.Params = u.Value[:4], u.Grad[:4], makeParams(4) },
		"invalid Update.Scale NaN":                              func(_ *SGD, u *hostUpdate) { u.Scale = nan },
		"invalid Update.Scale -Inf":                             func(_ *SGD, u *hostUpdate) { u.Scale = -inf },
		"invalid Update.Scale 1e+39":                            func(_ *SGD, u *hostUpdate) { u.Scale = 1e39 },
		"p1 has invalid range [3:6]: must be within [3:":        func(_ *SGD, u *hostUpdate) { u.Params[1].To = 6 },
		"p1 has invalid range [2:5]: must be within [3:":        func(_ *SGD, u *hostUpdate) { u.Params[1].From = 2 },
		"p1 has invalid range [5:4]: must be within [3:":        func(_ *SGD, u *hostUpdate) { u.Params[1].From, u.Params[1].To = 5, 4 },
		"p0 has invalid range [-1:3]: must be within [0:":       func(_ *SGD, u *hostUpdate) { u.Params[0].From = -1 },
		"the learning rate at step 1 is NaN":                    func(o *SGD, _ *hostUpdate) { o.LR = Constant(nan) },
		"the learning rate at step 1 is +Inf":                   func(o *SGD, _ *hostUpdate) { o.LR = Constant(inf) },
		"the learning rate at step 1 is -0.1":                   func(o *SGD, _ *hostUpdate) { o.LR = Constant(-0.1) },
		"invalid Momentum -0.5":                                 func(o *SGD, _ *hostUpdate) { o.Momentum = -0.5 },
		"Nesterov requires a Momentum greater than 0":           func(o *SGD, _ *hostUpdate) { o.Momentum, o.Nesterov = 0, true },
		"invalid WeightDecay -1":                                func(o *SGD, _ *hostUpdate) { o.WeightDecay = -1 },
		"invalid Clip.Norm NaN":                                 func(o *SGD, _ *hostUpdate) { o.Clip.Norm = nan },
		"invalid Clip.Value -2":                                 func(o *SGD, _ *hostUpdate) { o.Clip.Value = -2 },
		"the gradient of p1 is not finite":                      func(_ *SGD, u *hostUpdate) { u.Grad[4] = float32(nan) },
		"the gradient of p0 is not finite":                      func(_ *SGD, u *hostUpdate) { u.Grad[2], u.Grad[4] = float32(-inf), float32(nan) },
	} {
		o := &SGD{Momentum: 0.9, Clip: Clip{Norm: 1}}
		checkUpdateFails(t, o, want, func(u *hostUpdate) { corrupt(o, u) })
	}
	for want, corrupt := range map[string]func(*AdamW, *hostUpdate){
		", but this model requires 4":        func(_ *AdamW, u *hostUpdate) { u.Value, u.Grad, u.Params = u.Value[:4], u.Grad[:4], makeParams(4) },
		"belongs to a different model":       func(_ *AdamW, u *hostUpdate) { u.Value, u.Grad, u.Params = u.Value[:4], u.Grad[:4], makeParams(4) },
		"invalid Update.Step -1":             func(_ *AdamW, u *hostUpdate) { u.Step = -1 },
		"invalid Betas[0] -1":                func(o *AdamW, _ *hostUpdate) { o.Betas = [2]float64{-1, 0.9} },
		"invalid Betas[1] 1":                 func(o *AdamW, _ *hostUpdate) { o.Betas = [2]float64{0.9, 1} },
		"invalid Betas[1] NaN":               func(o *AdamW, _ *hostUpdate) { o.Betas = [2]float64{0.9, nan} },
		"invalid Eps -1":                     func(o *AdamW, _ *hostUpdate) { o.Eps = -1 },
		"the learning rate at step 1 is NaN": func(o *AdamW, _ *hostUpdate) { o.LR = Constant(nan) },
		"the gradient of p0 is not finite":   func(_ *AdamW, u *hostUpdate) { u.Grad[0] = float32(inf) },
	} {
		o := &AdamW{Clip: Clip{Value: 1}}
		checkUpdateFails(t, o, want, func(u *hostUpdate) { corrupt(o, u) })
	}
}

// hostUpdate is like trainer.Update, but holds the values and gradients in plain slices.
type hostUpdate struct {
	Step        int
	Value, Grad []float32
	Scale       float64
	Params      []trainer.ParamRange
}

func (u hostUpdate) toTrainerUpdate() trainer.Update {
	return trainer.Update{Step: u.Step, Value: trainer.Floats{Host: u.Value}, Grad: trainer.Floats{Host: u.Grad}, Scale: u.Scale, Params: u.Params}
}

// hostState returns the optimizer's state as plain slices.
func hostState(o optimizer) map[string][]float32 {
	all := map[string][]float32{}
	for name, s := range o.State() {
		all[name] = s.Host
	}
	return all
}

// checkUpdateFails runs one valid update, and then an update modified by corrupt. The second update must return an
// error containing want, and have no side effects.
func checkUpdateFails(t *testing.T, o optimizer, want string, corrupt func(*hostUpdate)) {
	t.Helper()
	u := hostUpdate{Value: initialValues(5), Grad: initialValues(5), Scale: 1, Params: makeParams(3, 2)}
	if err := o.Update(u.toTrainerUpdate()); err != nil {
		t.Fatal(err)
	}
	u.Step, u.Grad = 1, initialValues(5)
	corrupt(&u)
	look := func() string { return fmt.Sprint(u.Value, u.Grad, hostState(o), o.Norm()) }
	before := look()
	err := o.Update(u.toTrainerUpdate())
	if err == nil || !strings.HasPrefix(err.Error(), "optim: ") || !strings.Contains(err.Error(), want) {
		t.Errorf("%T: %v, want %q", o, err, want)
	}
	if now := look(); now != before {
		t.Errorf("%T, %q: the failed update changed the state to %s, want %s", o, want, now, before)
	}
}

func TestFailedFirstUpdateLeavesStateEmpty(t *testing.T) {
	for name, make := range optimizerFactories {
		o := make()
		if o.Update(hostUpdate{Value: initialValues(5), Grad: initialValues(4), Scale: 1, Params: makeParams(5)}.toTrainerUpdate()) == nil || len(hostState(o)) > 0 {
			t.Errorf("%s: an update with too few gradients succeeded, or left the state %v", name, hostState(o))
		}
	}
}

func TestRestoreRejectsIncompatibleState(t *testing.T) {
	type state = map[string][]float32
	used := func(o optimizer) optimizer { runUpdates(t, o, initialValues(2), 0, 1, 1, makeParams(2)); return o }
	for _, c := range []struct {
		want string
		optimizer
		state
	}{
		{`contains "exp_avg", which SGD does not use`, used(&SGD{Momentum: 0.9}), state{"exp_avg": {1, 2}, "momentum": {1, 2}}},
		{"Momentum is 0", new(SGD), state{"momentum": {1, 2}}},
		{`3 values for "momentum", but the model requires 2`, used(&SGD{Momentum: 0.9}), state{"momentum": {1, 2, 3}}},
		{`contains "momentum", which AdamW does not use`, used(new(AdamW)), state{"momentum": {1, 2}}},
		{`is missing "exp_avg_sq"`, used(new(AdamW)), state{"exp_avg": {1, 2}}},
		{`is missing "exp_avg"`, new(AdamW), state{"exp_avg_sq": {1, 2}}},
		{`3 values for "exp_avg_sq" and 2 for "exp_avg"`, new(AdamW), state{"exp_avg": {1, 2}, "exp_avg_sq": {1, 2, 3}}},
		{`3 values for "exp_avg", but the model requires 2`, used(new(AdamW)), state{"exp_avg": {1, 2, 3}, "exp_avg_sq": {1, 2, 3}}},
	} {
		before := fmt.Sprint(hostState(c.optimizer))
		err := c.Restore(c.state)
		if err == nil || !strings.HasPrefix(err.Error(), "optim: ") || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%v, want %q", err, c.want)
		}
		if now := fmt.Sprint(hostState(c.optimizer)); now != before {
			t.Errorf("%q: the error changed the state to %s, want %s", c.want, now, before)
		}
	}
	// A new optimizer doesn't know the model's size, so the mismatch is only detected by the first update.
	o := &SGD{Momentum: 0.9}
	if err := o.Restore(state{"momentum": {1, 2, 3}}); err != nil {
		t.Fatal(err)
	}
	err := o.Update(hostUpdate{Value: initialValues(2), Grad: initialValues(2), Scale: 1, Params: makeParams(2)}.toTrainerUpdate())
	if err == nil || !strings.Contains(err.Error(), `3 values for "momentum", but this model requires 2`) {
		t.Errorf("%v, want the two lengths", err)
	}
}

func TestUpdateDoesNotAllocate(t *testing.T) {
	for name, make := range optimizerFactories {
		o, u := make(), hostUpdate{Value: initialValues(3*largeParam + 5), Grad: initialValues(3*largeParam + 5), Scale: 0.5, Params: makeParams(5, largeParam, 2*largeParam)}
		if n := testing.AllocsPerRun(10, func() { o.Update(u.toTrainerUpdate()) }); n > 0 {
			t.Errorf("%s: %v allocations per update", name, n)
		}
	}
}

// BenchmarkUpdate measures optimizer throughput as the bytes of parameters, gradients and state that an update reads
// and writes, excluding the extra pass for the gradient norm. The memmove cases copy the same number of bytes, as an
// upper bound.
func BenchmarkUpdate(b *testing.B) {
	for _, n := range []int{784*512 + 512 + 512*10 + 10, 25_000_000} {
		u := hostUpdate{Value: make([]float32, n), Grad: make([]float32, n), Scale: 1, Params: makeParams(n)}
		move := func(spans int) {
			b.Run(fmt.Sprintf("memmove/%d/%d", 8*spans, n), func(b *testing.B) {
				from, to := make([]float32, spans*n), make([]float32, spans*n)
				b.SetBytes(int64(8 * spans * n))
				for b.Loop() {
					copy(to, from)
				}
			})
		}
		for _, c := range []struct {
			name  string
			spans int
			optimizer
		}{
			{"sgd", 2, &SGD{}},
			{"momentum", 3, &SGD{Momentum: 0.9}},
			{"momentum-norm", 3, &SGD{Momentum: 0.9, Clip: Clip{Norm: 1}}},
			{"adamw", 4, &AdamW{WeightDecay: 0.01}},
			{"adamw-norm", 4, &AdamW{WeightDecay: 0.01, Clip: Clip{Norm: 1}}},
		} {
			b.Run(fmt.Sprintf("%s/%d/%d", c.name, 8*c.spans, n), func(b *testing.B) {
				b.SetBytes(int64(8 * c.spans * n))
				b.ReportAllocs()
				for b.Loop() {
					if err := c.Update(u.toTrainerUpdate()); err != nil {
						b.Fatal(err)
					}
				}
			})
		}
		for spans := 2; spans <= 4; spans++ {
			move(spans)
		}
	}
}
