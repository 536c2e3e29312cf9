package ipcfile

import (
	"time"

	"github.com/apache/arrow/go/v15/arrow"

	"github.com/shardfeed/shardfeed/internal/value"
)

// meaningKey has a value.Meaning in the metadata of a top-level field.
const meaningKey = "shardfeed:kind"

// Meanings returns the meanings that top-level fields have for rows, without their units. The caller
// must not change them.
func (f *File) Meanings() map[string]value.Meaning { return f.meanings }

// Unit returns the unit that our shards have recorded for a column of integers, or 0.
func (f *File) Unit(column string) time.Duration { return f.units[column] }

// readMeaning takes note of the meaning of a top-level field, and returns it.
func (f *File) readMeaning(field table) value.Meaning {
	text := valueOf(field, metaOf, meaningKey)
	if text == nil {
		return value.Meaning{}
	}
	if f.meanings == nil {
		f.meanings, f.units = map[string]value.Meaning{}, map[string]time.Duration{}
	}
	name, m := string(field.bytes(nameOf)), value.ParseMeaning(string(text))
	if m.Unit > 0 {
		f.units[name] = m.Unit
		m.Unit = 0
		if m.String() == "" {
			return m
		}
	}
	f.meanings[name] = m
	return m
}

// withMeaning adds a meaning to the metadata of a field.
func withMeaning(m arrow.Metadata, meaning string) arrow.Metadata {
	if meaning == "" {
		return m
	}
	return arrow.NewMetadata(append(m.Keys(), meaningKey), append(m.Values(), meaning))
}
