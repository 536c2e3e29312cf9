package mapped

import (
	"cmp"
	"fmt"
	"maps"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/rows/traits"
	"github.com/shardfeed/shardfeed/internal/value"
)

// RecordFormats records the source file formats of the rows about to be written, so that batch.Scan decodes them as
// it would decode the source. A shard's header cannot be changed once written, so a new format ends the current shard
// if its file already exists. It also records which columns hold hash codes.
func (w *Writer) RecordFormats(fields []batch.Field, source traits.Traits) error {
	if w.err != nil {
		return w.err
	}
	if w.formats == nil {
		w.formats, w.hashes = map[string]traits.Format{}, map[string]string{}
	}
	hasNewFormat := false
	for _, f := range fields {
		hash := source.Encodings[f.Name].Hash()
		if earlier := w.hashes[f.Name]; earlier != "" && hash != "" && hash != earlier {
			return fmt.Errorf("shards: column %q has the type %s, but earlier rows had %s; hash all rows with the same type", f.Name, hash, earlier)
		}
		w.hashes[f.Name] = cmp.Or(w.hashes[f.Name], hash)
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
		if format != traits.Unknown || m.Encodings.Format() != "" || w.hashes[name] != "" {
			m.Encodings = m.Encodings.WithFormat(format).WithHash(w.hashes[name])
			meanings[name] = m.String()
		}
	}
	return meanings
}
