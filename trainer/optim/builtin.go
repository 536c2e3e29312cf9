package optim

import (
	"errors"

	"github.com/shardfeed/shardfeed/trainer/internal/builtin"
)

func init() {
	builtin.Of = func(optimizer any) builtin.Optimizer {
		switch o := optimizer.(type) {
		case *SGD:
			return &view{memory: &o.memory, schedule: &o.LR}
		case *AdamW:
			return &view{memory: &o.memory, schedule: &o.LR}
		}
		return nil
	}
}

// ddpHandle implements builtin.Optimizer. Each DDP has a separate handle to its SGD or AdamW, which lets the
// optimizer track which DDP owns its state.
type view struct {
	memory   *memory
	schedule *Schedule
	hasOwned bool
}

// Take implements builtin.Optimizer.
func (v *view) Take() error {
	if v.Taken() {
		if v.hasOwned && v.memory.state != nil {
			return errors.New("optim: two models cannot share a stateful optimizer; " +
				"create a separate optimizer for each call to trainer.New")
		}
		v.memory.state = nil
	}
	v.memory.owner = v
	v.hasOwned = true
	return nil
}

// Taken implements builtin.Optimizer.
func (v *view) Taken() bool { return v.memory.owner != nil && v.memory.owner != v }

// FixRate implements builtin.Optimizer.
func (v *view) FixRate(step int) float64 {
	v.memory.fixed = fixedRate{set: true, step: step, rate: v.schedule.at(step)}
	return v.memory.fixed.rate
}

// cachedRate stores the learning rate that the ranks compared for an update, so that the optimizer uses the same
// value without calling the schedule again.
type fixedRate struct {
	set  bool
	step int
	rate float64
}

// learningRate returns the cached learning rate for step if there is one, and otherwise evaluates schedule. In both
// cases, it clears the cache.
func (m *memory) rate(step int, schedule Schedule) float64 {
	fixed := m.fixed
	m.fixed = fixedRate{}
	if fixed.set && fixed.step == step {
		return fixed.rate
	}
	return schedule.at(step)
}
