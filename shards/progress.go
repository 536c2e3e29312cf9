package shards

import (
	"github.com/shardfeed/shardfeed/internal/remote/redact"
	"github.com/shardfeed/shardfeed/shards/internal/progress"
)

// startProgressMonitor configures o to track the bytes read, and to report them to o.Progress and o.Stalled. Call
// finishOpen once the dataset is open, to stop the calls to o.Progress.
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
