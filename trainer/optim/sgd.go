package optim

import (
	"errors"

	"github.com/shardfeed/shardfeed/trainer"
)

// SGD is stochastic gradient descent, as torch.optim.SGD without dampening.
// With learning rate r, momentum μ and weight decay λ, an update changes a
// value v with gradient g as follows, in float32:
//
//	g = g + λ·v
//	b = μ·b + g      b is 0 before the first update
//	v = v - r·b      Nesterov: v = v - r·(g + μ·b)
//
// Its state is b, named "momentum". Without momentum there is no state.
type SGD struct {
	LR          Schedule                      // nil means Constant(0.001), as in PyTorch
	Momentum    float64                       // 0 means none
	Nesterov    bool                          // requires Momentum
	WeightDecay float64                       // 0 means none
	Decay       func(trainer.ParamRange) bool // reports whether a parameter decays, such as IsWeight; nil means all do
	Clip        Clip                          // zero means no clipping

	optimizerBase
}

// momentumKey is the key of the momentum buffer in SGD's state.
const momentumKey = "momentum"

// Update changes the parameters in u.Params. Other parameters keep their
// values, gradients and state. If Update fails, nothing has changed.
func (o *SGD) Update(u trainer.Update) error {
	if err := checkNonNegative("Momentum", o.Momentum); err != nil {
		return err
	}
	if o.Nesterov && o.Momentum == 0 {
		return errors.New("optim: Nesterov requires a Momentum greater than 0")
	}
	step, rate, err := o.prepareStep(u, settings{o.LR, o.WeightDecay, o.Decay, o.Clip})
	if err != nil {
		return err
	}
	s := SGDStep{Step: step, Rate: float32(rate), Momentum: float32(o.Momentum), Nesterov: o.Nesterov}
	if o.Momentum > 0 {
		if s.Momenta, err = o.stateVector(momentumKey, u.Value); err != nil {
			return err
		}
	}
	if d := u.Value.Device(); d != nil {
		return d.(Device).SGD(s)
	}
	s.runOnHost()
	return nil
}

// SGDStep is an update by SGD.
type SGDStep struct {
	Step
	Momenta        trainer.Floats // momentum of each value; empty if Momentum is 0
	Rate, Momentum float32
	Nesterov       bool
}

// Restore copies a state that State returned. An empty state resets the
// optimizer. If Restore fails, nothing has changed.
func (o *SGD) Restore(state map[string][]float32) error {
	if _, ok := state[momentumKey]; ok && o.Momentum == 0 {
		return errors.New("optim: the saved state contains momentum buffers, but Momentum is 0; " +
			"set Momentum to the value used by the saved run")
	}
	return o.restore("SGD", state, momentumKey)
}
