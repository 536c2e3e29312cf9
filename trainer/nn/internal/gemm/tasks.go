package gemm

import (
	"sync"
	"sync/atomic"
)

// A taskFunc computes the part of p with the given index. Concurrent calls have different thread numbers.
type taskFunc func(p *Product, index, thread int)

// taskRunner runs the tasks of a matrix multiplication in parallel. Each element of the result belongs to one task, so
// the thread count does not affect it. Goroutines are started for each multiplication, without allocating, and exit
// when it completes.
type taskRunner struct {
	product     Product
	task        taskFunc
	numTasks    int64
	next        atomic.Int64 // index of the next unclaimed task
	helperFuncs []func()     // bodies of the helper goroutines, created once to avoid allocations
	helpers     sync.WaitGroup
}

func newTaskRunner(threads int) *taskRunner {
	t := new(taskRunner)
	for thread := 1; thread < threads; thread++ {
		t.helperFuncs = append(t.helperFuncs, func() {
			defer t.helpers.Done()
			t.work(thread)
		})
	}
	return t
}

// minWorkPerThread is the number of scalar multiplications that justifies waking another thread.
const minWorkPerThread = 2_000_000

// threadsFor returns the number of threads to use for p, including the calling one.
func (t *taskRunner) threadsFor(p *Product) int {
	return max(1, min(1+len(t.helperFuncs), p.M*p.N*p.K/minWorkPerThread))
}

// run calls task for each index in [0, numTasks), in parallel if the matrices are large enough, and waits for all
// calls to finish.
func (t *taskRunner) run(p Product, numTasks int, task taskFunc) {
	t.product, t.task, t.numTasks = p, task, int64(numTasks)
	t.next.Store(0)
	for _, helper := range t.helperFuncs[:min(t.threadsFor(&p), numTasks)-1] {
		t.helpers.Add(1)
		go helper()
	}
	t.work(0)
	t.helpers.Wait()
	t.product = Product{} // let the matrices be garbage collected
}

// work claims and runs tasks until none are left.
func (t *taskRunner) work(thread int) {
	for i := t.next.Add(1) - 1; i < t.numTasks; i = t.next.Add(1) - 1 {
		t.task(&t.product, int(i), thread)
	}
}
