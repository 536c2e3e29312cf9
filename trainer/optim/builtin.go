package optim

import (
	"errors"

	"github.com/shardfeed/shardfeed/trainer/internal/builtin"
)

func init() {
	builtin.Of = func(optimizer any) builtin.Optimizer {
		switch o := optimizer.(type) {
		case *SGD:
			return &view{&o.memory, &o.LR}
		case *AdamW:
			return &view{&o.memory, &o.LR}
		}
		return nil
	}
}

// view implements builtin.Optimizer.
type view struct {
	memory   *memory
	schedule *Schedule
}

// Adopt implements builtin.Optimizer.
func (v *view) Adopt() {
	if v.memory.updated {
		v.memory.state = nil
	}
	v.memory.owner = v
}

// FixRate implements builtin.Optimizer.
func (v *view) FixRate(step int) (float64, error) {
	m := v.memory
	if m.owner != v && m.state != nil {
		return 0, errors.New("optim: two models use one optimizer, so their momenta would mix: make an optimizer for each trainer.New")
	}
	m.fixed = fixedRate{set: true, step: step, rate: v.schedule.at(step)}
	return m.fixed.rate, nil
}

// fixedRate is a rate that the ranks have compared. With it, a schedule is called once for an update.
type fixedRate struct {
	set  bool
	step int
	rate float64
}

// rate returns the learning rate of an update.
func (m *memory) rate(step int, schedule Schedule) float64 {
	fixed := m.fixed
	m.fixed = fixedRate{}
	if fixed.set && fixed.step == step {
		return fixed.rate
	}
	return schedule.at(step)
}
