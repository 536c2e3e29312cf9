package gemm

import (
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

func TestRunWaitsForHelperThatOutlastsPolling(t *testing.T) {
	var bothStarted sync.WaitGroup // makes each thread take one task
	bothStarted.Add(2)
	var isHelperDone atomic.Bool
	newTaskRunner(2).run(Product{M: 2, N: 1, K: minWorkPerThread}, 2, func(_ *Product, _, thread int) {
		bothStarted.Done()
		bothStarted.Wait()
		if thread == 0 {
			return
		}
		for began := time.Now(); time.Since(began) < 500*maxSpin; {
			runtime.Gosched()
		}
		isHelperDone.Store(true)
	})
	if !isHelperDone.Load() {
		t.Error("run returned before its helper had finished")
	}
}
