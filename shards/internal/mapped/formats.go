package mapped

import (
	"maps"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/rows/traits"
	"github.com/shardfeed/shardfeed/internal/value"
)

// RecordFormats records the source file formats of the rows about to be written, so that batch.Scan decodes them as
// it would decode the source. A shard's header cannot be changed once written, so a new format ends the current shard
// if its file already exists.
func (w *Writer) RecordFormats(fields []batch.Field, source traits.Traits) error {
	if w.err != nil {
		return w.err
	}
	if w.formats == nil {
		w.formats = map[string]traits.Format{}
	}
	hasNewFormat := false
	for _, f := range fields {
		format := source.FormatOf(f.Name)
		if earlier, ok := w.formats[f.Name]; ok {
			format = format.Merge(earlier)
			hasNewFormat = hasNewFormat || format != earlier
		}
		w.formats[f.Name] = format
	}
	if hasNewFormat && w.file != nil {
		if w.err = w.flush(); w.err == nil {
			w.err = w.finishShard()
		}
	}
	return w.err
}

// meaningsWithFormats returns a copy of the column annotations in Config.Meanings, extended with the source file
// formats from RecordFormats.
func (w *Writer) meaningsWithFormats() map[string]string {
	meanings := map[string]string{}
	maps.Copy(meanings, w.Config.Meanings)
	for name, format := range w.formats {
		m := value.ParseMeaning(meanings[name])
		if format != traits.Unknown || m.Encodings.Format() != "" {
			m.Encodings = m.Encodings.WithFormat(format)
			meanings[name] = m.String()
		}
	}
	return meanings
}
