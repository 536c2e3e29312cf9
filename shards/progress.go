package shards

import (
	"github.com/shardfeed/shardfeed/internal/remote/redact"
	"github.com/shardfeed/shardfeed/shards/internal/progress"
)

// monitor makes the work with these options report its bytes. Progress is called until opened is.
func (o *Options) monitor(path string) (opened func()) {
	opening, stalled := o.Progress, o.Stalled
	if opening == nil && stalled == nil {
		return func() {}
	}
	ctx, m := progress.NewMonitor(o.withDefaults().Context, redact.Path(path), func(p progress.Report) {
		if opening != nil {
			opening(Progress(p))
		}
	}, func(p progress.Report, over bool) {
		if stalled != nil {
			stalled(Progress(p), over)
		}
	})
	o.Context, o.Progress = ctx, func(p Progress) { m.Update(progress.Report(p)) }
	return m.Opened
}
