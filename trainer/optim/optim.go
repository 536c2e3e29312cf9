// Package optim implements the optimizers SGD and AdamW, gradient clipping and learning rate schedules, with
// PyTorch's formulas. Create a separate [SGD] or [AdamW] for each rank, with a [Schedule] such as [Constant] or
// [Cosine]. Apart from [Clip], the other types are needed only to implement a [Device].
//
// Every operation rounds to float32, so updates are bitwise identical on all processors, regardless of how the
// parameters are partitioned. Unlike in PyTorch, a subnormal value (below about 1.2e-38) in the optimizer's state is
// stored as 0, because many CPUs are slow on such numbers. AdamW keeps them if its Eps is so small that they affect
// the update: below about 1e-15, with the default Betas.
package optim

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"

	"github.com/shardfeed/shardfeed/trainer"
)

// Clip limits the gradients of an update. If a limit is set, Update first
// computes the norm of the gradients, and returns an error if it is not finite.
type Clip struct {
	// Norm limits the Euclidean norm of all gradients together, as
	// torch.nn.utils.clip_grad_norm_ does: if the norm is larger, all gradients
	// are multiplied by Norm/(norm+1e-6). 0 means no limit. +Inf only computes the
	// norm.
	Norm float64
	// Value limits each gradient to the range from -Value to Value, after Norm, as
	// torch.nn.utils.clip_grad_value_ does. 0 means no limit.
	Value float64
}

// IsWeight reports whether a parameter has more than one dimension: the weights
// of linear and convolutional layers do, biases and normalization don't.
// Usually only weights decay; set the field Decay to IsWeight for that.
func IsWeight(p trainer.ParamRange) bool { return len(p.Shape) > 1 }

// Device is a trainer.Device that updates values in its own memory.
type Device interface {
	trainer.Device
	// Alloc returns n zeros.
	Alloc(n int) (trainer.Floats, error)
	// Squares returns the sum of the squared gradients of each parameter.
	Squares(grad trainer.Floats, parts []trainer.ParamRange) ([]float64, error)
	// SGD and AdamW make an update and set its gradients to zero.
	SGD(s SGDStep) error
	AdamW(s AdamWStep) error
}

// Step is the common part of SGDStep and AdamWStep.
type Step struct {
	Value, Grad trainer.Floats
	Runs        []Run   // the values to change
	Scale       float32 // multiplies each gradient first
	Bound       float32 // then limits it to the range from -Bound to Bound; 0 means no limit
}

// Run is a range [From, To) of values that have the same weight decay.
type Run struct {
	From, To int
	Decay    float64 // 0 means none
}

// optimizerBase holds the state that SGD and AdamW keep between updates.
type optimizerBase struct {
	//lint:ignore U1000 package builtin calls its method
	viewerLink
	state map[string]trainer.Floats // state vectors by name, such as "momentum"; nil before the first update
	norm  float64
	runs  []Run // ranges with equal weight decay; the slice is reused across updates

	owner      *ddpHandle // identifies the DDP that owns state; nil if none does
	cachedRate cachedRate
	// queuedSquares has the result of Device.Squares for the next update, if a DDP has computed it in advance.
	queuedSquares []float64
}

// Norm returns the norm of all gradients in the last Update, after Scale and
// before clipping. It is 0 if Clip is zero.
func (m *optimizerBase) Norm() float64 { return m.norm }

// State returns the optimizer's state by name. It is empty before the first
// Update. The next Update changes it.
func (m *optimizerBase) State() map[string]trainer.Floats { return maps.Clone(m.state) }

// stateVector returns the named optimizer state, such as the momentum, on the same device as values. If the state
// does not exist yet, it allocates a zeroed vector of the same length as values.
func (m *optimizerBase) stateVector(name string, values trainer.Floats) (trainer.Floats, error) {
	current, ok := m.state[name]
	if ok && current.Device() == values.Device() {
		return current, nil
	}
	fresh := trainer.Floats{}
	if values.Device() == nil {
		fresh.Host = make([]float32, values.Len())
	} else {
		var err error
		if fresh, err = values.Device().(Device).Alloc(values.Len()); err != nil {
			return fresh, fmt.Errorf("optim: failed to allocate memory for optimizer state %q: %w", name, err)
		}
	}
	if ok { // Restore left the state in host memory
		if err := fresh.Write(current.Host); err != nil {
			return fresh, fmt.Errorf("optim: failed to restore optimizer state %q: %w", name, err)
		}
	}
	if m.state == nil {
		m.state = map[string]trainer.Floats{}
	}
	m.state[name] = fresh
	return fresh, nil
}

// restore replaces the optimizer's state with a copy of state, which must be empty or contain exactly the given
// names. Existing device buffers are overwritten in place. Otherwise the copy stays in host memory until the next
// update moves it to the parameters' device.
func (m *optimizerBase) restore(optimizer string, state map[string][]float32, names ...string) error {
	for _, name := range slices.Sorted(maps.Keys(state)) {
		if !slices.Contains(names, name) {
			return fmt.Errorf("optim: the saved state is from a different optimizer: it contains %q, which %s does not use", name, optimizer)
		}
	}
	if len(state) == 0 {
		m.state = nil
		m.owner = nil
		return nil
	}
	restored := map[string]trainer.Floats{}
	for _, name := range names {
		values, ok := state[name]
		if !ok {
			return fmt.Errorf("optim: the saved optimizer state is missing %q; %s requires the entries %q", name, optimizer, names)
		}
		if first := state[names[0]]; len(values) != len(first) {
			return fmt.Errorf("optim: the saved optimizer state is corrupt: its entries must have the same length, "+
				"but it has %d values for %q and %d for %q",
				len(values), name, len(first), names[0])
		}
		if current, ok := m.state[name]; ok && current.Len() != len(values) {
			return fmt.Errorf("optim: the saved state has %d values for %q, but the model requires %d",
				len(values), name, current.Len())
		}
		restored[name] = trainer.Floats{Host: slices.Clone(values)}
	}
	for name, current := range m.state {
		if current.Device() == nil {
			continue
		}
		if err := current.Write(state[name]); err != nil {
			return fmt.Errorf("optim: failed to restore optimizer state %q: %w", name, err)
		}
		restored[name] = current
	}
	m.state = restored
	m.owner = nil
	return nil
}

// settings holds the hyperparameters that SGD and AdamW have in common.
type settings struct {
	lr          Schedule
	weightDecay float64
	decay       func(trainer.ParamRange) bool
	clip        Clip
}

// prepareStep validates u, and computes the inputs that both SGD and AdamW need: a Step with the gradient scaling,
// clipping and weight decay, and the learning rate. On error, the parameters and state vectors are unchanged.
func (m *optimizerBase) prepareStep(u trainer.Update, s settings) (step Step, rate float64, err error) {
	squares := m.queuedSquares
	m.queuedSquares = nil
	if err := m.checkUpdate(u); err != nil {
		return Step{}, 0, err
	}
	err = cmp.Or(checkNonNegative("WeightDecay", s.weightDecay), checkNonNegative("Clip.Norm", s.clip.Norm), checkNonNegative("Clip.Value", s.clip.Value))
	if err != nil {
		return Step{}, 0, err
	}
	rate = m.learningRate(u.Step, s.lr)
	if math.IsNaN(rate) {
		return Step{}, 0, fmt.Errorf("optim: the learning rate at step %d is NaN; "+
			"if you use a Linear or Cosine schedule, check that the total argument is at least 1", u.Step)
	}
	if rate < 0 || math.IsInf(rate, 1) {
		return Step{}, 0, fmt.Errorf("optim: the learning rate at step %d is %v, but must be finite and non-negative",
			u.Step, rate)
	}
	norm, scale := 0.0, u.Scale
	if s.clip != (Clip{}) {
		if norm, err = gradientNorm(u, squares); err != nil {
			return Step{}, 0, err
		}
		if s.clip.Norm > 0 {
			scale *= min(1, s.clip.Norm/(norm+1e-6))
		}
	}
	m.norm = norm
	m.buildDecayRuns(u.Params, s)
	return Step{Value: u.Value, Grad: u.Grad, Runs: m.runs, Scale: float32(scale), Bound: float32(s.clip.Value)}, rate, nil
}

// buildDecayRuns sets m.runs to the ranges of params, merging adjacent ranges that have the same weight decay.
func (m *optimizerBase) buildDecayRuns(params []trainer.ParamRange, s settings) {
	m.runs = m.runs[:0]
	for _, p := range params {
		r := Run{From: p.From, To: p.To}
		if s.weightDecay != 0 && (s.decay == nil || s.decay(p)) {
			r.Decay = s.weightDecay
		}
		if last := len(m.runs) - 1; last >= 0 && m.runs[last].To == r.From && m.runs[last].Decay == r.Decay {
			m.runs[last].To = r.To
		} else {
			m.runs = append(m.runs, r)
		}
	}
}

func (m *optimizerBase) checkUpdate(u trainer.Update) error {
	n := u.Value.Len()
	if u.Grad.Len() != n {
		return fmt.Errorf("optim: the number of parameter values (%d) does not match the number of gradients (%d)",
			n, u.Grad.Len())
	}
	if d := u.Value.Device(); d != nil {
		if _, ok := d.(Device); !ok {
			return fmt.Errorf("optim: cannot update parameters on device type %T: it does not implement optim.Device", d)
		}
	}
	for name, vector := range m.state {
		if vector.Len() != n {
			return fmt.Errorf("optim: the optimizer state belongs to a different model: "+
				"it has %d values for %q, but this model requires %d", vector.Len(), name, n)
		}
	}
	if !(math.Abs(u.Scale) <= math.MaxFloat32) {
		return fmt.Errorf("optim: invalid Update.Scale %v: must be a finite float32", u.Scale)
	}
	end := 0
	for _, p := range u.Params {
		if p.From < end || p.To < p.From || p.To > n {
			return fmt.Errorf("optim: in Update.Params, parameter %s has invalid range [%d:%d]: must be within [%d:%d] "+
				"so that it follows the previous parameter and fits in Update.Value",
				p.Name, p.From, p.To, end, n)
		}
		end = p.To
	}
	return nil
}

// checkNonNegative returns an error, naming field, if x is negative or NaN.
func checkNonNegative(field string, x float64) error {
	if x >= 0 {
		return nil
	}
	return fmt.Errorf("optim: invalid %s %v: must be non-negative", field, x)
}

// gradientNorm returns the L2 norm of u's gradients after scaling by u.Scale. It returns an error if a gradient is
// NaN or infinite. sums has each parameter's sum of squares, if a device has already computed those.
func gradientNorm(u trainer.Update, sums []float64) (float64, error) {
	if d := u.Value.Device(); d != nil && sums == nil {
		var err error
		if sums, err = d.(Device).Squares(u.Grad, u.Params); err != nil {
			return 0, err
		}
	}
	total := 0.0
	for i, p := range u.Params {
		if sums != nil {
			total += sums[i]
		} else {
			total += sumSquares(u.Grad.Host[p.From:p.To])
		}
		if math.IsNaN(total) || math.IsInf(total, 0) {
			return 0, fmt.Errorf("optim: step %d: the gradient of %s is not finite; "+
				"check the batch and its loss, or lower the learning rate", u.Step, p.Name)
		}
	}
	return math.Abs(u.Scale) * math.Sqrt(total), nil
}

// sumSquares returns the sum of the squares of x, computed in float64 to avoid overflow. It uses four independent
// accumulators, so that the CPU can overlap the additions.
func sumSquares(x []float32) float64 {
	var a, b, c, d float64
	for ; len(x) >= 4; x = x[4:] {
		p, q, r, s := float64(x[0]), float64(x[1]), float64(x[2]), float64(x[3])
		a, b, c, d = a+p*p, b+q*q, c+r*r, d+s*s
	}
	for _, v := range x {
		a += float64(v) * float64(v)
	}
	return a + b + (c + d)
}
