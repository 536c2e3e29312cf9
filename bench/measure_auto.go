package bench

import (
	"context"
	"errors"
	"math"
	"time"

	"github.com/shardfeed/shardfeed/loader"
)

// This file measures a Config with AutoWorkers. A trial is too short for the loader to find its number of workers, so
// the loader tunes itself once, and the trials start from the result.

// minStableTime is how long the number of workers must stay the same to count as tuned. The loader decides about ten
// times per second at most.
const minStableTime = 500 * time.Millisecond

// finishTuning continues the tuning that the first epoch began, until the number of workers stops changing or the time
// for this phase ends. It returns the resulting setting.
func (m *measurement[T]) finishTuning(ctx context.Context, setting loader.Config) (_ loader.Config, err error) {
	p, err := m.open(ctx, loader.Config{})
	if err != nil {
		return loader.Config{}, err
	}
	defer func() { err = errors.Join(err, p.Close()) }()
	batches := loader.New(p.Plan(), p.Read, m.tuning)
	steps := max(1, p.stepsUpTo(m.nextStep+1))

	simulation := trial{stepTime: m.StepTime}
	stableSince := time.Now()
	end := stableSince.Add(m.Time / tuningDivisor)
	received, stableSteps := 0, 0
	for _, err := range batches.Epochs(ctx, m.nextStep/steps, m.nextStep%steps, math.MaxInt) {
		if err != nil {
			m.noteFailure(ctx, tunedSetting(setting, batches.Pace()))
			return setting, err
		}
		received++
		stableSteps++
		// The loader evaluates a change only after the prefetched batches and a few more for each worker.
		hasEnoughSteps := stableSteps > 4*setting.Workers+setting.Prefetch
		isOver := time.Now().After(end)
		if isOver || (hasEnoughSteps && time.Since(stableSince) > minStableTime) {
			previous := setting
			setting = tunedSetting(setting, batches.Pace())
			if isOver || setting.Workers == previous.Workers {
				m.nextStep += received + max(0, setting.Prefetch)
				return setting, nil
			}
			stableSince, stableSteps = time.Now(), 0
		}
		simulation.simulateStep(ctx)
	}
	return setting, errNoMoreBatches
}

// tunedSetting returns setting with the number of workers and the prefetch depth that a loader has reached.
func tunedSetting(setting loader.Config, reached loader.Pace) loader.Config {
	setting.Workers = reached.Workers
	if setting.Prefetch > 0 { // a negative depth, which disables prefetching, is reported as 0
		setting.Prefetch = reached.Prefetch
	}
	return setting
}
