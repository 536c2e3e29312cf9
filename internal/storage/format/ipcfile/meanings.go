package ipcfile

import (
	"time"

	"github.com/apache/arrow/go/v15/arrow"

	"github.com/shardfeed/shardfeed/internal/rows/traits"
	"github.com/shardfeed/shardfeed/internal/value"
)

// MeaningKey is the field metadata key that stores a value.Meaning, shardfeed's annotation of a column's logical
// type.
const MeaningKey = "shardfeed:kind"

// Meanings returns the logical type annotations of the top-level fields, without their time units and encodings. The
// caller must not modify the result.
func (f *File) Meanings() map[string]value.Meaning { return f.meanings }

// Unit returns the time unit that shardfeed recorded for an integer column when it wrote the file, or 0.
func (f *File) Unit(column string) time.Duration { return f.batchMeanings[column].Unit }

// Encodings returns the encodings that shardfeed recorded for the column when it wrote the file, or nil.
func (f *File) Encodings(column string) traits.Encodings { return f.batchMeanings[column].Encodings }

// readMeaning parses the logical type annotation (value.Meaning) of a top-level field and records it in f. It returns
// the annotation without its time unit and encodings, which are recorded separately.
func (f *File) readMeaning(name string, field table) value.Meaning {
	text := metadataValue(field, slotFieldMetadata, MeaningKey)
	if text == nil {
		return value.Meaning{}
	}
	if f.meanings == nil {
		f.meanings, f.batchMeanings = map[string]value.Meaning{}, map[string]value.Meaning{}
	}
	m := value.ParseMeaning(string(text))
	if m.Unit > 0 || m.Encodings != nil {
		m.Unit = max(0, m.Unit)
		f.batchMeanings[name] = m
		m.Unit = 0
		m.Encodings = nil
		if m.String() == "" {
			return m
		}
	}
	f.meanings[name] = m
	return m
}

// PlainColumns returns the names of the top-level columns whose value.Meaning has neither Typed nor Exact set.
func (f *File) PlainColumns() (names []string) {
	for _, top := range f.topFields {
		if m := f.meanings[top.name]; !m.Typed && !m.Exact {
			names = append(names, top.name)
		}
	}
	return names
}

// ClassFolderColumns returns the names of the top-level columns whose images came from a dataset with one folder per
// class.
func (f *File) ClassFolderColumns() (columns []string) {
	for name, m := range f.meanings {
		if m.Photo {
			columns = append(columns, name)
		}
	}
	return columns
}

// withMeaning returns the field metadata m extended with meaning, a serialized value.Meaning. It returns m unchanged
// if meaning is empty.
func withMeaning(m arrow.Metadata, meaning string) arrow.Metadata {
	if meaning == "" {
		return m
	}
	return arrow.NewMetadata(append(m.Keys(), MeaningKey), append(m.Values(), meaning))
}
