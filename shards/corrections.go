package shards

import (
	"maps"
	"slices"
	"sync"

	"github.com/shardfeed/shardfeed/shards/internal/format"
)

// correctionLog collects the reasons why v0.12.0 read other rows or labels from a dataset that is being opened. See
// format.NoteCorrection. It is safe for concurrent use.
type correctionLog struct {
	mu      sync.Mutex
	reasons map[string]bool
}

// logCorrections makes o record corrections in o.corrections. o must have its defaults.
func (o *Options) logCorrections() {
	corrections, warn := &correctionLog{reasons: map[string]bool{}}, o.Warn
	o.corrections = corrections
	o.Warn = func(message string) {
		reason, isCorrection := format.CutCorrection(message)
		if !isCorrection {
			warn(message)
			return
		}
		corrections.mu.Lock()
		defer corrections.mu.Unlock()
		corrections.reasons[reason] = true
	}
	o.Context = format.WithWarn(o.Context, o.Warn)
}

// list returns the reasons that have been recorded so far, sorted.
func (l *correctionLog) list() []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Sorted(maps.Keys(l.reasons))
}
