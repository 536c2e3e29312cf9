package feed

import (
	"cmp"
	"sync/atomic"

	"github.com/shardfeed/shardfeed/internal/storage"
)

// stallTracker records what the pipeline is currently blocked on, so that Python can include it in a timeout error.
type stallTracker struct {
	current atomic.Pointer[string]
}

// installHook wraps the opts.Stalled callback so that w records the cause of each stall.
func (w *stallTracker) installHook(opts *storage.Options) {
	stalled := opts.Stalled
	opts.Stalled = func(p storage.Progress, over bool) {
		if stalled != nil {
			stalled(p, over)
		}
		cause := truncate(cmp.Or(p.Waiting, p.Source))
		if over {
			cause = ""
		}
		w.current.Store(&cause)
	}
}

// cause returns a description of the current stall, or "" if the pipeline is not stalled.
func (w *stallTracker) cause() string {
	if cause := w.current.Load(); cause != nil {
		return *cause
	}
	return ""
}
