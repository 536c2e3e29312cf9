package cache

import (
	"iter"
	"math"
	"sync"

	"github.com/shardfeed/shardfeed/batch"
)

// future knows when each piece of a table is needed next. An order is a function of the
// epoch, so the steps to come can be computed.
type future struct {
	epoch  func(epoch, skip int) iter.Seq[batch.Step]
	pieces func(samples []int) []int // that a step needs

	mu     sync.Mutex
	next   func() (batch.Step, bool) // the step after the last one in uses
	stop   func()
	steps  int         // the number of steps in uses, since the first one that was read
	starts map[int]int // for each epoch, the position that its step 0 has in uses
	now    int         // the last step that was read
	uses   [][]span    // for each piece, from now on
	coming []need      // the beginnings of uses, from now on
}

// span is a run of steps that all need a piece.
type span struct{ first, last int }

// need says that a step needs a piece, and the step before it doesn't.
type need struct{ piece, step int }

const (
	never   = math.MaxInt
	horizon = 4096 // steps that missing looks ahead
	atOnce  = 8    // steps that a loader may read at once
	late    = 64   // steps that a reader may be behind others; if it is more, the loop went back
)

// newFuture returns the future of n pieces.
func newFuture(epoch func(epoch, skip int) iter.Seq[batch.Step], n int, pieces func(samples []int) []int) *future {
	return &future{epoch: epoch, pieces: pieces, uses: make([][]span, n)}
}

// reach moves now to a step that is being read. If the loop has jumped there, it starts
// anew.
func (f *future) reach(step batch.Step) {
	f.mu.Lock()
	defer f.mu.Unlock()
	start, known := f.starts[step.Epoch]
	at := start + step.Index
	if !known || at < f.now-late || at > f.steps+1000 {
		f.close()
		f.starts, f.coming = map[int]int{step.Epoch: -step.Index}, nil
		f.steps, f.now = 0, 0
		clear(f.uses)
		f.next, f.stop = iter.Pull(func(yield func(batch.Step) bool) {
			for epoch, skip := step.Epoch, step.Index; ; epoch, skip = epoch+1, 0 {
				empty := true
				for s := range f.epoch(epoch, skip) {
					if empty = false; !yield(s) {
						return
					}
				}
				if empty && skip == 0 {
					return
				}
			}
		})
		return
	}
	f.now = max(f.now, at)
}

// look adds a step to uses. It returns false if no step follows.
func (f *future) look() bool {
	if f.next == nil {
		return false
	}
	step, ok := f.next()
	if !ok {
		return false
	}
	if _, known := f.starts[step.Epoch]; !known {
		f.starts[step.Epoch] = f.steps - step.Index
	}
	for _, i := range f.pieces(step.Samples) {
		spans := f.uses[i]
		if n := len(spans); n > 0 && spans[n-1].last == f.steps-1 {
			spans[n-1].last++
			continue
		}
		f.uses[i] = append(spans, span{f.steps, f.steps})
		f.coming = append(f.coming, need{i, f.steps})
	}
	f.steps++
	return true
}

// soon returns the last of the steps that a loader may be reading now.
func (f *future) soon() int {
	if f == nil {
		return 0
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.now + atOnce
}

// use returns the step in which a piece is needed next, or never if that isn't in uses.
func (f *future) use(i int) int {
	for len(f.uses[i]) > 0 && f.uses[i][0].last < f.now {
		f.uses[i] = f.uses[i][1:]
	}
	if len(f.uses[i]) == 0 {
		return never
	}
	return max(f.uses[i][0].first, f.now)
}

// last returns the one of some pieces that is needed last, and the step that needs it. It
// looks ahead to the end of the next epoch.
func (f *future) last(candidates []int) (piece, step int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	piece, step = -1, -1
	epochs := len(f.starts) + 2
	for _, i := range candidates {
		next := f.use(i)
		for next == never && len(f.starts) < epochs && f.look() {
			next = f.use(i)
		}
		if next > step {
			piece, step = i, next
		}
	}
	return piece, step
}

// done reports whether no step after the current one needs a piece.
func (f *future) done(i int) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.next == nil {
		return false
	}
	for {
		if n := len(f.uses[i]); n > 0 && f.uses[i][n-1].last > f.now {
			return false
		}
		if !f.look() {
			return true
		}
	}
}

// missing returns the piece that is needed first of those that aren't ready, and the
// step that needs it. It returns -1 if all are ready that are needed in the next steps.
func (f *future) missing(ready func(i int) bool) (piece, step int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for len(f.coming) > 0 && f.coming[0].step < f.now {
		f.coming = f.coming[1:]
	}
	for k := 0; ; k++ {
		for k >= len(f.coming) {
			if f.steps > f.now+horizon || !f.look() {
				return -1, never
			}
		}
		n := f.coming[k]
		if step := f.use(n.piece); step <= max(n.step, f.now) && !ready(n.piece) { // it isn't over
			return n.piece, step
		}
	}
}

// close ends the iterator over the steps.
func (f *future) close() {
	if f.stop != nil {
		f.stop()
		f.next, f.stop = nil, nil
	}
}
