package once

import (
	"sync"
	"testing"

	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

func TestDoRunsOnceAndBlocksConcurrentCallers(t *testing.T) {
	var keys Keys
	var others sync.WaitGroup
	calls := 0
	keys.Do("a", func() {
		for range 8 {
			others.Go(func() {
				keys.Do("a", func() { calls++ })
				if calls != 1 {
					t.Errorf("Do has returned after %d calls", calls)
				}
			})
		}
		if keys.Done("a") {
			t.Error("the key is done while its function runs")
		}
		calls++
	})
	others.Wait()
	if !keys.Done("a") || keys.Done("b") {
		t.Errorf("Done is %v for the key, and %v for another", keys.Done("a"), keys.Done("b"))
	}
}
