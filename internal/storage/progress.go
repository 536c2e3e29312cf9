package storage

import (
	"github.com/shardfeed/shardfeed/internal/remote/redact"
	"github.com/shardfeed/shardfeed/internal/storage/source/progress"
)

// startProgressMonitor configures o to track the bytes read, and to report them to o.Progress and o.Stalled. Call
// finishOpen once the dataset is open, to stop the calls to o.Progress.
func (o *Options) startProgressMonitor(path string) (finishOpen func()) {
	onProgress, onStall := o.Progress, o.Stalled
	if onProgress == nil && onStall == nil {
		return func() {}
	}
	ctx, m := progress.NewMonitor(o.WithDefaults().Context, redact.Path(path), func(p progress.Report) {
		if onProgress != nil {
			onProgress(Progress(p))
		}
	}, func(p progress.Report, over bool) {
		if onStall != nil {
			onStall(Progress(p), over)
		}
	})
	o.Context, o.Progress = ctx, func(p Progress) { m.Update(progress.Report(p)) }
	return m.MarkOpened
}
