package ipcfile

import (
	"github.com/apache/arrow/go/v15/arrow"

	"github.com/shardfeed/shardfeed/internal/value"
)

// meaningKey has a value.Meaning in the metadata of a top-level field.
const meaningKey = "shardfeed:kind"

// Meanings returns the meanings of the top-level fields that have one. The caller must not change them.
func (f *File) Meanings() map[string]value.Meaning { return f.meanings }

// readMeaning takes note of the meaning of a top-level field, and returns it.
func (f *File) readMeaning(field table) value.Meaning {
	text := valueOf(field, metaOf, meaningKey)
	if text == nil {
		return value.Meaning{}
	}
	if f.meanings == nil {
		f.meanings = map[string]value.Meaning{}
	}
	m := value.ParseMeaning(string(text))
	f.meanings[string(field.bytes(nameOf))] = m
	return m
}

// withMeaning adds a meaning to the metadata of a field.
func withMeaning(m arrow.Metadata, meaning string) arrow.Metadata {
	if meaning == "" {
		return m
	}
	return arrow.NewMetadata(append(m.Keys(), meaningKey), append(m.Values(), meaning))
}
