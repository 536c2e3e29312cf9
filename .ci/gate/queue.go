package main

import "sync"

// A phase determines when a step runs, relative to the other queued steps.
type phase int

const (
	// Steps in phaseParallel run concurrently.
	phaseParallel phase = iota
	// Steps in phaseSerialFirst run one at a time, before all other steps, which their many threads would starve.
	phaseSerialFirst
	// Steps in phaseSerialLast run one at a time, after all other steps, because their tests have wall-clock
	// deadlines.
	phaseSerialLast
)

// maxParallelSteps returns how many steps to run concurrently on a machine with the given number of cores. A step
// uses up to two cores. Two extra steps are allowed because steps often wait for subprocesses.
func maxParallelSteps(cores int) int { return cores/2 + 2 }

// runQueue runs the steps phase by phase. Within a phase, they start in the order of the slice.
func (g *gate) runQueue(steps []step, workers int) {
	g.runPhase(steps, phaseSerialFirst, 1)
	g.runPhase(steps, phaseParallel, workers)
	g.runPhase(steps, phaseSerialLast, 1)
}

func (g *gate) runPhase(steps []step, current phase, workers int) {
	queue := make(chan step)
	var group sync.WaitGroup
	for range workers {
		group.Go(func() {
			for s := range queue {
				g.run(s)
			}
		})
	}
	for _, s := range steps {
		if s.phase == current {
			queue <- s
		}
	}
	close(queue)
	group.Wait()
}
