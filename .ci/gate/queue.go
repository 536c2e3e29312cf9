package main

import "sync"

// A phase says when a step runs, relative to the other steps of the queue.
type phase int

const (
	// shared steps run side by side.
	shared phase = iota
	// aloneFirst steps run one at a time, before all others. They start so many threads that they would starve other steps.
	aloneFirst
	// aloneLast steps run one at a time, after all others. Their tests have deadlines on the real clock.
	aloneLast
)

// workersFor returns how many steps run side by side on a machine with the given number of cores.
// A step keeps up to two cores busy, but often waits for child processes, which the extra workers make up for.
func workersFor(cores int) int { return cores/2 + 2 }

// runQueue runs the steps phase by phase. Within a phase, they start in the order of the slice.
func (g *gate) runQueue(steps []step, workers int) {
	g.runPhase(steps, aloneFirst, 1)
	g.runPhase(steps, shared, workers)
	g.runPhase(steps, aloneLast, 1)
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
