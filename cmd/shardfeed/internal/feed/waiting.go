package feed

import (
	"sync/atomic"

	"github.com/shardfeed/shardfeed/shards"
)

// waits follows what the pipeline waits for.
type waits struct {
	current atomic.Pointer[string]
}

// follow adds to the hooks of opts.
func (w *waits) follow(opts *shards.Options) {
	stalled := opts.Stalled
	opts.Stalled = func(p shards.Progress, over bool) {
		if stalled != nil {
			stalled(p, over)
		}
		cause := causeOf(p)
		if over {
			cause = ""
		}
		w.current.Store(&cause)
	}
}

// cause says what reads wait for now, or returns "".
func (w *waits) cause() string {
	if cause := w.current.Load(); cause != nil {
		return *cause
	}
	return ""
}

func causeOf(p shards.Progress) string {
	if p.Waiting != "" {
		return short(p.Waiting)
	}
	return short(p.Source)
}
