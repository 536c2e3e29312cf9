package shards

import (
	"github.com/shardfeed/shardfeed/internal/redact"
	"github.com/shardfeed/shardfeed/shards/internal/cache"
)

// monitor makes the work with these options report its bytes. Progress is called until opened is.
func (o *Options) monitor(path string) (opened func()) {
	progress, stalled := o.Progress, o.Stalled
	if progress == nil && stalled == nil {
		return func() {}
	}
	ctx, m := cache.NewMonitor(o.withDefaults().Context, redact.Path(path), func(p cache.Progress) {
		if progress != nil {
			progress(Progress(p))
		}
	}, func(p cache.Progress, over bool) {
		if stalled != nil {
			stalled(Progress(p), over)
		}
	})
	o.Context, o.Progress = ctx, func(p Progress) { m.Report(cache.Progress(p)) }
	return m.Opened
}
