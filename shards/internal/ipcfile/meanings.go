package ipcfile

import (
	"time"

	"github.com/apache/arrow/go/v15/arrow"

	"github.com/shardfeed/shardfeed/internal/rows/traits"
	"github.com/shardfeed/shardfeed/internal/value"
)

// MeaningKey has a value.Meaning in the metadata of a field.
const MeaningKey = "shardfeed:kind"

// Meanings returns the meanings that top-level fields have for rows, without units and encodings. The caller
// must not change them.
func (f *File) Meanings() map[string]value.Meaning { return f.meanings }

// Unit returns the unit that our shards have recorded for a column of integers, or 0.
func (f *File) Unit(column string) time.Duration { return f.forBatches[column].Unit }

// Encodings returns those that our shards have recorded for a column, or nil.
func (f *File) Encodings(column string) traits.Encodings { return f.forBatches[column].Encodings }

// readMeaning takes note of the meaning of a top-level field, and returns it.
func (f *File) readMeaning(field table) value.Meaning {
	text := valueOf(field, metaOf, MeaningKey)
	if text == nil {
		return value.Meaning{}
	}
	if f.meanings == nil {
		f.meanings, f.forBatches = map[string]value.Meaning{}, map[string]value.Meaning{}
	}
	name, m := string(field.bytes(nameOf)), value.ParseMeaning(string(text))
	if m.Unit > 0 || m.Encodings != nil {
		m.Unit = max(0, m.Unit)
		f.forBatches[name] = m
		m.Unit = 0
		m.Encodings = nil
		if m.String() == "" {
			return m
		}
	}
	f.meanings[name] = m
	return m
}

// PlainColumns returns the top-level columns that are neither typed nor exact.
func (f *File) PlainColumns() (names []string) {
	for _, top := range f.tops {
		if m := f.meanings[top.name]; !m.Typed && !m.Exact {
			names = append(names, top.name)
		}
	}
	return names
}

// Photos returns the top-level columns whose images are those of a class folder.
func (f *File) Photos() (columns []string) {
	for name, m := range f.meanings {
		if m.Photo {
			columns = append(columns, name)
		}
	}
	return columns
}

// withMeaning adds a meaning to the metadata of a field.
func withMeaning(m arrow.Metadata, meaning string) arrow.Metadata {
	if meaning == "" {
		return m
	}
	return arrow.NewMetadata(append(m.Keys(), MeaningKey), append(m.Values(), meaning))
}
