package gemm

import (
	"sync"
	"sync/atomic"
	"time"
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
	numRunning  atomic.Int64 // number of helpers that have not finished; unlike helpers, it can be polled
}

func newTaskRunner(threads int) *taskRunner {
	t := new(taskRunner)
	for thread := 1; thread < threads; thread++ {
		t.helperFuncs = append(t.helperFuncs, func() {
			defer t.helpers.Done()
			defer t.numRunning.Add(-1)
			t.work(thread)
		})
	}
	return t
}

// minWorkPerThread is the number of scalar multiplications that justifies waking another thread.
const minWorkPerThread = 2_000_000

// threadsFor returns the number of threads to use for p, including the calling one.
func (t *taskRunner) threadsFor(p *Product) int {
	return t.threadsForWork(int64(p.M) * int64(p.N) * int64(p.K))
}

// threadsForWork returns the number of threads to use for the given number of scalar multiplications.
func (t *taskRunner) threadsForWork(work int64) int {
	return int(max(1, min(int64(1+len(t.helperFuncs)), work/minWorkPerThread)))
}

// run calls task for each index in [0, numTasks), in parallel if the matrices are large enough, and waits for all
// calls to finish.
func (t *taskRunner) run(p Product, numTasks int, task taskFunc) {
	t.product = p
	t.runOn(t.threadsFor(&p), numTasks, task)
}

// runOn is like run, but uses at most the given number of threads.
func (t *taskRunner) runOn(threads, numTasks int, task taskFunc) {
	t.task, t.numTasks = task, int64(numTasks)
	t.next.Store(0)
	if numHelpers := min(threads, numTasks) - 1; numHelpers > 0 {
		t.startHelpers(numHelpers)
		t.work(0)
		t.waitForHelpers()
	} else {
		t.work(0)
	}
	t.product, t.task = Product{}, nil // let the matrices be garbage collected
}

// startHelpers starts n goroutines that run tasks alongside the caller.
func (t *taskRunner) startHelpers(n int) {
	t.helpers.Add(n)
	t.numRunning.Store(int64(n))
	for _, helper := range t.helperFuncs[:n] {
		go helper()
	}
	// Go's scheduler reserves the newest goroutine for the current thread, and other threads sleep before they steal
	// it. An empty goroutine takes that place, so that the last helper starts without the delay.
	go func() {}()
}

// maxSpin is how long waitForHelpers polls before it blocks. Waking a blocked thread takes about as long.
const maxSpin = 100 * time.Microsecond

// waitForHelpers waits until the helper goroutines have finished.
func (t *taskRunner) waitForHelpers() {
	for began := time.Now(); t.numRunning.Load() > 0 && time.Since(began) < maxSpin; {
	}
	t.helpers.Wait()
}

// work claims and runs tasks until none are left.
func (t *taskRunner) work(thread int) {
	for i := t.next.Add(1) - 1; i < t.numTasks; i = t.next.Add(1) - 1 {
		t.task(&t.product, int(i), thread)
	}
}
