package feed

import (
	"cmp"
	"sync/atomic"

	"github.com/shardfeed/shardfeed/shards"
)

// stallCause remembers what the pipeline is waiting for, so that Python's timeout error can name it.
type stallCause struct {
	current atomic.Pointer[string]
}

// follow wraps opts.Stalled, to learn of each stall.
func (w *stallCause) follow(opts *shards.Options) {
	stalled := opts.Stalled
	opts.Stalled = func(p shards.Progress, over bool) {
		if stalled != nil {
			stalled(p, over)
		}
		cause := truncated(cmp.Or(p.Waiting, p.Source))
		if over {
			cause = ""
		}
		w.current.Store(&cause)
	}
}

// cause says what the reads are waiting for, or returns "".
func (w *stallCause) cause() string {
	if cause := w.current.Load(); cause != nil {
		return *cause
	}
	return ""
}
