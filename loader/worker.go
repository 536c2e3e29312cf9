package loader

import (
	"context"
	"errors"
	"runtime"
	"runtime/trace"
	"time"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/waiting/pace"
)

// This file implements the worker goroutines of one range loop. Each worker receives tasks (planned steps),
// fetches their batches, and sends each result to the task's done channel, where the loop picks it up.
// The pacer tunes the number of workers and the prefetch depth.
//
// [Map] uses the same workers. Its tasks carry an input item, and their fetch calls the user's function on that item.

// work fetches steps until the plan or the loop ends, a fetch fails, or there are too many workers.
// Exiting after a failure is safe: the loop only needs the steps before the failed one, and other
// workers have already taken those.
func (r *run[T]) work(ctx context.Context) {
	idleSince := time.Now()
	for t := range r.toFetch {
		r.window.await(t.number, r.pacer) // stay within the prefetch depth
		if ctx.Err() != nil {
			return
		}
		idle := time.Since(idleSince)
		began := idleSince.Add(idle) // cheaper than time.Now, which also reads the wall clock
		res := r.complete(ctx, t, idle, began)
		if res.err != nil || r.retireIfSurplus() {
			return
		}
		idleSince = began.Add(res.took)
		if res.took > pace.Quick { // for very fast fetches, yielding would cost too much
			runtime.Gosched() // let the loop pick up the batch, even if workers occupy all cores
		}
	}
}

// complete fetches a task's batch, and sends the result to t.done even if the fetch panics. It also returns that
// result. idle is how long the worker waited for the task, and began is when that wait ended.
func (r *run[T]) complete(ctx context.Context, t *task[T], idle time.Duration, began time.Time) (res result[T]) {
	res.err = errors.New("cannot load the batch because the fetch function called runtime.Goexit instead of returning") // replaced if it returns or panics
	defer func() {
		if p := recover(); p != nil {
			res.err = fault.FromPanic(p)
		}
		res.took = time.Since(began)
		r.loader.recordFetch(idle, res.took)
		r.ready.Add(1)
		t.done <- res
	}()
	defer trace.StartRegion(ctx, "shardfeed.fetch").End()

	step := t.step
	if t.stepAt != nil { // the planner has sent only the step's index, so that workers compute the samples in parallel
		step = t.stepAt(step.Index)
	}
	res.rows = step.Rows()
	// Measure Map's input item now, because the fetch may release it.
	itemSize := r.loader.cfg.sizeOf(t.item)
	res.value, res.err = t.fetch(ctx, step)
	if res.err != nil {
		return res
	}
	// The pacer uses the sizes of batches to keep prefetching within its memory limit.
	r.pacer.RecordBatchSize(t.size(&r.loader.cfg, res.value, itemSize))
	if r.isMap() { // the steps of Map list no samples, so count those in the batch
		res.rows = rowsOf(res.value)
	}
	return res
}

// rowsOf returns the number of samples in a result, or 0 if it has no Rows method.
func rowsOf(value any) int {
	if b, ok := value.(interface{ Rows() int }); ok && !isNil(value) {
		return b.Rows()
	}
	return 0
}

// retireIfSurplus removes the calling worker from the count if there are more workers than the pacer asks for.
// It reports whether it did, in which case the worker must exit.
func (r *run[T]) retireIfSurplus() bool {
	running := r.workers.Load()
	return int(running) > r.pacer.Workers() && r.workers.CompareAndSwap(running, running-1)
}
