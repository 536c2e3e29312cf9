package gemm

import (
	"sync"
	"sync/atomic"
)

// args holds the operands, dimensions and scratch memory of one matrix multiplication.
type args struct {
	c, a, b []float32
	m, n, k int
	scratch []float32
}

// taskRunner runs the tasks of a matrix multiplication in parallel. The division into tasks is independent of the
// thread count, so the result is too. Goroutines are started for each multiplication, without allocating, and exit
// when it completes.
type taskRunner struct {
	threads    int
	args       args
	task       func(p *args, i int) // runs task i
	numTasks   int64
	next       atomic.Int64 // index of the next unclaimed task
	helperFunc func()       // body of each helper goroutine, created once to avoid allocations
	helpers    sync.WaitGroup
}

func newTaskRunner(threads int) *taskRunner {
	t := &taskRunner{threads: threads}
	t.helperFunc = func() {
		defer t.helpers.Done()
		t.work()
	}
	return t
}

// parallelThreshold is the minimum number of scalar multiplications (m·n·k) for which multiple threads are used. In
// benchmarks, smaller matrix products did not benefit.
const parallelThreshold = 4_000_000

// run calls task for each i in [0, numTasks), in parallel if the matrices are large enough, and waits for all calls
// to finish.
func (t *taskRunner) run(p args, numTasks int, task func(p *args, i int)) {
	t.args, t.task, t.numTasks = p, task, int64(numTasks)
	t.next.Store(0)
	if p.m*p.n*p.k >= parallelThreshold {
		for range min(t.threads, numTasks) - 1 {
			t.helpers.Add(1)
			go t.helperFunc()
		}
	}
	t.work()
	t.helpers.Wait()
	t.args = args{} // let the matrices be garbage collected
}

// work claims and runs tasks until none are left.
func (t *taskRunner) work() {
	for i := t.next.Add(1) - 1; i < t.numTasks; i = t.next.Add(1) - 1 {
		t.task(&t.args, int(i))
	}
}
