package partial

import (
	"io/fs"
	"runtime"
	"testing"
	"weak"

	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

func TestAttemptIsFreedWhenErrorIsGarbageCollected(t *testing.T) {
	failures := []error{new(fs.PathError), new(fs.PathError)}
	key := weak.Make(Attach[fs.PathError](failures[0], Attempt{Others: failures[1:]}).(*fs.PathError))
	for range 10000 {
		runtime.GC()
		if _, ok := attempts.Load(key); !ok {
			return
		}
		runtime.Gosched() // cleanups run in another goroutine
	}
	t.Error("the Attempt is still stored")
}
