package rows

import (
	"maps"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/value"
)

// This file encodes late columns, which the first rows of a stream lack, for the stream's transform. They follow the
// other keys of a row, and only the rows that have them get the key. The transform may not use a late column, so an
// unreadable value does not make its row bad. python/shardfeed/_batches/late.py describes what Python receives.

// addLateColumns makes e encode the values in late, which has an element for each row, after the columns of e.batch.
func (e *encoder) addLateColumns(late [][]storage.LateValue) error {
	var absent value.Buffer
	absent.Absent()
	var names []string
	values, paths := map[string][][]byte{}, map[string][]string{}
	for row, rowValues := range late {
		for _, v := range rowValues {
			if values[v.Name] == nil {
				names = append(names, v.Name)
				values[v.Name], paths[v.Name] = slices.Repeat([][]byte{absent}, len(late)), v.Path
			}
			values[v.Name][row] = v.Data
		}
	}
	if names == nil {
		return nil
	}
	columns := slices.Clone(e.Columns())
	for _, name := range names {
		c := batch.Ragged(name, values[name])
		e.lateColumns = append(e.lateColumns, c)
		columns = append(columns, storage.Column{Field: c.Field, Kind: "value"})
	}
	maps.Copy(paths, e.fieldPaths())
	shared := e.Reader // other calls use it concurrently
	e.Reader = &Reader{Pipeline: shared.Pipeline, Keep: shared.Keep, cfg: shared.cfg, changes: shared.changes}
	e.keys = groupColumnsByKey(columns, paths)
	err := e.initDecoders(columns)
	maps.Copy(e.decoders, shared.decoders) // a late image must not change how the other columns are cropped
	return err
}

// isLate reports whether e.columns[i] is a late column.
func (e *encoder) isLate(i int) bool { return i >= len(e.columns)-len(e.lateColumns) }

// writeLateEntry is like writeEntry for the key of a late column. It encodes an error in place of an unreadable value.
func (e *encoder) writeLateEntry(k rowKey) {
	if !slices.ContainsFunc(k.columns, e.hasColumn) {
		return
	}
	e.beginObject("late name")
	e.writeString(strings.ToValidUTF8(k.name, "?"))
	e.endObject()
	begin, attached := len(e.pickle), len(e.attachments)
	if err := e.writeEntryValue(k); err != nil {
		e.pickle, e.attachments = e.pickle[:begin], e.attachments[:attached]
		e.beginObject("unreadable")
		e.writeString(strings.ToValidUTF8(err.Error(), "?"))
		e.endObject()
	}
}
