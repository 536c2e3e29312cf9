package cache

import (
	"cmp"
	"iter"
	"math"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
)

// future knows when each piece of a table is needed next. An order is a function of the
// epoch, so the steps to come can be computed. Steps are counted from the first one that was read.
type future struct {
	epoch  func(epoch, skip int) iter.Seq[batch.Step]
	pieces func(samples []int, visit func(shard int))

	at   place // of the last step that was read
	now  int   // its number
	lag  int   // steps before now that may still be read
	read int   // steps so far

	next   func() (batch.Step, bool) // the step after the known ones
	stop   func()
	steps  int            // that are known
	rows   int            // of those
	starts map[int]int    // for each epoch, the number of its step 0
	uses   map[int][]span // for each piece
	coming []need         // the beginnings of uses, from now on
	passed int            // how many of these missing has found ready
}

// span is a run of steps that need a piece, with short gaps.
type span struct{ first, last int }

// need says that a span of a piece begins in a step.
type need struct{ piece, step int }

const (
	never  = math.MaxInt
	atOnce = 8  // steps that a loader may read at once
	late   = 64 // steps that a reader may be behind others; if it is more, the loop went back

	// These bound the time and memory for looking ahead.
	maxSteps = 1 << 17
	maxRows  = 1 << 24
	maxNeeds = 1 << 19
)

func newFuture(epoch func(epoch, skip int) iter.Seq[batch.Step], lengths func([]int, func(int))) *future {
	return &future{epoch: epoch, pieces: lengths}
}

// begun reports whether there is an order, and a step of it was read.
func (f *future) begun() bool { return f != nil && f.next != nil }

// reach moves now to a step that is being read. If the loop has jumped there, it starts anew.
func (f *future) reach(to place) (jumped bool) {
	start, known := f.starts[to.epoch]
	now := start + to.index
	if f.at = to; known && now >= f.now && now <= f.steps+1000 {
		f.read, f.now = f.read+now-f.now, now
		for len(f.coming) > 0 && f.coming[0].step < now {
			f.coming, f.passed = f.coming[1:], max(0, f.passed-1)
		}
		return false
	}
	if known && now > f.now { // the loop is fast, or few of its steps read this table
		f.read += min(now-f.now, f.read+late)
	}
	f.close()
	f.starts, f.uses = map[int]int{to.epoch: -to.index}, map[int][]span{}
	f.now, f.steps, f.rows, f.coming, f.passed = 0, 0, 0, nil, 0
	f.next, f.stop = iter.Pull(func(yield func(batch.Step) bool) {
		for epoch, skip := to.epoch, to.index; ; epoch, skip = epoch+1, 0 {
			empty := true
			for s := range f.epoch(epoch, skip) {
				if empty, s.Epoch = false, epoch; !yield(s) {
					return
				}
			}
			if empty && skip == 0 {
				return
			}
		}
	})
	return true
}

// look adds a step to uses. It returns false if no step follows.
func (f *future) look() bool {
	step, ok := f.next()
	if !ok {
		return false
	}
	start, known := f.starts[step.Epoch]
	if !known {
		start, f.starts[step.Epoch] = f.steps, f.steps
	}
	f.pieces(step.Samples, func(i int) {
		spans := f.uses[i]
		if n := len(spans); n > 0 && spans[n-1].last >= max(start, f.steps-atOnce) {
			spans[n-1].last = f.steps
			return
		}
		f.uses[i] = append(f.pending(spans), span{f.steps, f.steps})
		f.coming = append(f.coming, need{i, f.steps})
	})
	f.steps, f.rows = f.steps+1, f.rows+len(step.Samples)
	return true
}

// lookWithin is like look, but stays within some steps and epochs from now, and within the bounds.
func (f *future) lookWithin(steps, epochs int) bool {
	ahead := f.steps - f.now
	_, beyond := f.starts[f.at.epoch+epochs]
	return !beyond && ahead <= steps && ahead*(f.rows/max(1, f.steps)) < maxRows && len(f.coming) < maxNeeds && f.look()
}

// pending returns the spans that aren't over.
func (f *future) pending(spans []span) []span {
	for len(spans) > 0 && spans[0].last < f.now-f.lag {
		spans = spans[1:]
	}
	return spans
}

// soon returns the last of the steps that a loader may be reading now.
func (f *future) soon() int {
	if f == nil {
		return 0
	}
	return f.now + atOnce
}

// use returns the step in which a piece is needed next, or never if that isn't known.
func (f *future) use(i int) int {
	if f.begun() {
		if spans := f.pending(f.uses[i]); len(spans) > 0 {
			return max(spans[0].first, f.now)
		}
	}
	return never
}

// reading reports whether the loop is in the middle of a piece.
func (f *future) reading(i int) bool {
	return f.begun() && slices.ContainsFunc(f.uses[i], func(s span) bool { return s.first < f.now && f.soon() < s.last })
}

// rank sorts pieces so that those come first that are needed last. It looks ahead to the end of
// the next epoch. If that is too far, a piece that was just finished is probably needed last.
func (f *future) rank(lengths []int) {
	keys := make(map[int]span, len(lengths))
	for _, i := range lengths {
		for f.use(i) == never && f.lookWithin(maxSteps, 2) {
		}
		key := span{first: f.use(i)}
		if spans := f.uses[i]; len(spans) > 0 {
			key.last = spans[len(spans)-1].last
		}
		keys[i] = key
	}
	slices.SortFunc(lengths, func(i, j int) int {
		a, b := keys[i], keys[j]
		return cmp.Or(cmp.Compare(b.first, a.first), b.last-a.last, i-j)
	})
}

// done reports whether no step after the current one needs a piece. The order must end.
func (f *future) done(i int) bool {
	for f.begun() {
		if spans := f.uses[i]; len(spans) > 0 && spans[len(spans)-1].last > f.now-f.lag {
			return false
		}
		if !f.look() {
			return true
		}
	}
	return false
}

// horizon returns how many steps missing looks ahead. It grows with the steps that were read, so
// that little is fetched for a loop that has only begun.
func (f *future) horizon() int { return min(2+2*f.read, maxSteps/8) }

// missing returns the first need within the horizon whose piece isn't ready. It stays in the
// current epoch, since the loop may not run another.
func (f *future) missing(ready func(i int) bool) (n need, ok bool) {
	for ; ; f.passed++ {
		for f.passed == len(f.coming) {
			if !f.lookWithin(f.horizon(), 1) {
				return n, false
			}
		}
		n = f.coming[f.passed]
		if end, known := f.starts[f.at.epoch+1]; known && n.step >= end || n.step > f.now+f.horizon() {
			return n, false
		}
		if n.step >= f.now && !ready(n.piece) {
			return n, true
		}
	}
}

// lose says that a piece is no longer ready.
func (f *future) lose(i int) {
	if f.begun() {
		first, _ := slices.BinarySearchFunc(f.coming, f.use(i), func(n need, step int) int { return cmp.Compare(n.step, step) })
		f.passed = min(f.passed, first)
	}
}

// close ends the iterator over the steps.
func (f *future) close() {
	if f.begun() {
		f.stop()
		f.next, f.stop = nil, nil
	}
}
