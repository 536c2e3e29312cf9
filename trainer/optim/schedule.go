package optim

import (
	"fmt"
	"math"
)

// Schedule returns the learning rate of an update. step is the number of
// updates before it.
type Schedule func(step int) float64

// rateAt returns the learning rate for step. A nil Schedule returns PyTorch's default of 0.001.
func (s Schedule) rateAt(step int) float64 {
	if s == nil {
		return 0.001
	}
	return s(step)
}

// Constant returns a schedule with the same rate for all updates.
func Constant(rate float64) Schedule { return func(int) float64 { return rate } }

// Linear returns a schedule that decreases evenly from rate at the first update
// to 0 after total updates. It stays at 0. If total is below 1, the rate is NaN,
// so that an update fails.
func Linear(rate float64, total int) Schedule {
	if total < 1 {
		return Constant(math.NaN())
	}
	return func(step int) float64 {
		if step >= total {
			return 0
		}
		return rate * float64(total-step) / float64(total)
	}
}

// StepDecay returns a schedule that multiplies the rate by gamma after every
// given number of updates, as torch.optim.lr_scheduler.StepLR does. It panics
// if every is below 1.
func StepDecay(rate float64, every int, gamma float64) Schedule {
	if every < 1 {
		panic(fmt.Sprintf("optim: invalid StepDecay interval %d: must be at least 1", every))
	}
	return func(step int) float64 { return rate * math.Pow(gamma, float64(step/every)) }
}

// Cosine returns a schedule that decreases from rate at the first update to
// least after total updates, along half a cosine:
//
//	least + (rate-least) · (1 + cos(π·step/total)) / 2
//
// After that, the rate remains equal to least. PyTorch's CosineAnnealingLR is the same up
// to total, but then increases the rate again. If total is less than 1, the rate is NaN,
// which makes updates fail.
func Cosine(rate float64, total int, least float64) Schedule {
	if total < 1 {
		return Constant(math.NaN())
	}
	return func(step int) float64 {
		if step >= total {
			return least
		}
		return least + (rate-least)*(1+math.Cos(math.Pi*float64(step)/float64(total)))/2
	}
}

// Warmup adds a linear warmup before another schedule. Over the given number of steps,
// the learning rate rises from from·then(0) to then(0). After that, the second schedule
// starts at its own step 0, so if it covers total updates, the result covers steps+total.
//
// PyTorch's equivalent is a SequentialLR of a LinearLR and another schedule.
// Warmup panics if from is not between 0 and 1, or if then is nil.
func Warmup(steps int, from float64, then Schedule) Schedule {
	if !(from >= 0 && from <= 1) {
		panic(fmt.Sprintf("optim: invalid Warmup start factor %v: must be between 0 and 1", from))
	}
	if then == nil {
		panic("optim: Warmup called with a nil schedule; pass Constant(rate) for a constant learning rate")
	}
	return func(step int) float64 {
		if step >= steps {
			return then(step - max(steps, 0))
		}
		return then(0) * (from + (1-from)*float64(step)/float64(steps))
	}
}
