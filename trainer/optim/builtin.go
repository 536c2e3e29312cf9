package optim

import (
	"errors"

	"github.com/shardfeed/shardfeed/trainer"
	"github.com/shardfeed/shardfeed/trainer/internal/builtin"
)

// viewerLink is an alias, so that the field which embeds it is unexported.
type viewerLink = builtin.Link[viewer]

type viewer struct{}

// NewView implements builtin.Viewer.
func (viewer) NewView(optimizer any) builtin.Optimizer {
	switch o := optimizer.(type) {
	case *SGD:
		return &ddpHandle{base: &o.optimizerBase, schedule: &o.LR, clip: &o.Clip}
	case *AdamW:
		return &ddpHandle{base: &o.optimizerBase, schedule: &o.LR, clip: &o.Clip}
	}
	return nil
}

// ddpHandle implements builtin.Optimizer. Each DDP has a separate handle to its SGD or AdamW, which lets the
// optimizer track which DDP owns its state.
type ddpHandle struct {
	base     *optimizerBase
	schedule *Schedule
	clip     *Clip
	wasOwner bool
}

// ClaimState implements builtin.Optimizer.
func (v *ddpHandle) ClaimState() error {
	if v.HasOtherOwner() {
		if v.wasOwner && v.base.state != nil {
			return errors.New("optim: two models cannot share a stateful optimizer; " +
				"create a separate optimizer for each call to trainer.New")
		}
		v.base.state = nil
	}
	v.base.owner = v
	v.wasOwner = true
	return nil
}

// HasOtherOwner implements builtin.Optimizer.
func (v *ddpHandle) HasOtherOwner() bool { return v.base.owner != nil && v.base.owner != v }

// PinRate implements builtin.Optimizer.
func (v *ddpHandle) PinRate(step int) float64 {
	v.base.cachedRate = cachedRate{isSet: true, step: step, rate: v.schedule.rateAt(step)}
	v.base.queuedSquares = nil
	return v.base.cachedRate.rate
}

// QueueNorm implements builtin.Optimizer.
func (v *ddpHandle) QueueNorm(update any) (err error) {
	u := update.(trainer.Update)
	d, ok := u.Grad.Device().(interface {
		QueueSquares(trainer.Floats, []trainer.ParamRange) ([]float64, error)
	})
	if ok && *v.clip != (Clip{}) {
		v.base.queuedSquares, err = d.QueueSquares(u.Grad, u.Params)
	}
	return err
}

// cachedRate stores the learning rate that the ranks compared for an update, so that the optimizer uses the same
// value without calling the schedule again.
type cachedRate struct {
	isSet bool
	step  int
	rate  float64
}

// learningRate returns the cached learning rate for step if there is one, and otherwise evaluates schedule. In both
// cases, it clears the cache.
func (m *optimizerBase) learningRate(step int, schedule Schedule) float64 {
	cached := m.cachedRate
	m.cachedRate = cachedRate{}
	if cached.isSet && cached.step == step {
		return cached.rate
	}
	return schedule.rateAt(step)
}
