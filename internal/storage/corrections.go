package storage

import "github.com/shardfeed/shardfeed/internal/storage/format"

// logCorrections makes o.corrections return the sorted corrections (see format.NoteCorrection) of the dataset
// that is being opened. See format.NoteCorrection. o must have its defaults.
func (o *Options) logCorrections() {
	log, reasons := format.CollectWarnings(o.Context)
	warn := o.Warn
	o.corrections = reasons
	o.Warn = func(message string) {
		if reason, isCorrection := format.CutCorrection(message); isCorrection {
			format.Warn(log, reason)
		} else {
			warn(message)
		}
	}
	o.Context = format.WithWarn(o.Context, o.Warn)
}
