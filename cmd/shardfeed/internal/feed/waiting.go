package feed

import (
	"encoding/json"
	"sync/atomic"

	"github.com/shardfeed/shardfeed/shards"
)

// Waiting tells Python how the opening gets on, so that its timeout can name the cause.
type Waiting struct {
	Advanced bool   `json:"advanced"` // whether more was read since the last one
	For      string `json:"for"`      // a store, a process, or else the data; it may be empty
}

// waits follows what the pipeline waits for.
type waits struct {
	current atomic.Pointer[string]
	last    atomic.Pointer[shards.Progress] // of the opening
}

// follow adds to the hooks of opts. The caller gets a Waiting for each report of the opening.
func (w *waits) follow(opts *shards.Options, c caller) {
	opening, stalled := opts.Progress, opts.Stalled
	opts.Progress = func(p shards.Progress) {
		if opening != nil {
			opening(p)
		}
		text, _ := json.Marshal(Waiting{Advanced: advanced(w.last.Swap(&p), p), For: causeOf(p)})
		c.send(waitingAnswer, text)
	}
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

// advanced reports whether now has work that the report before it, which may be nil, didn't have.
func advanced(before *shards.Progress, now shards.Progress) bool {
	if before == nil || before.Source != now.Source {
		before = new(shards.Progress)
	}
	return now.Done > before.Done || now.Rows > before.Rows || now.Bytes > before.Bytes
}
