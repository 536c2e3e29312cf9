package ipcfile

import (
	"encoding/json"

	"github.com/apache/arrow/go/v15/arrow"
)

// indexKey has a pandasIndex in the metadata of our schemas. Under the key "pandas", pyarrow
// would expect more.
const indexKey = "shardfeed:index"

// pandasIndex is a part of the metadata of pandas.
type pandasIndex[T any] struct {
	Columns []T `json:"index_columns"`
}

// Index returns the columns that were the index of a pandas DataFrame.
func (f *File) Index() []string { return f.index }

// SetIndex reads the metadata of pandas. Malformed metadata names no index.
func (f *File) SetIndex(pandas []byte) {
	var index pandasIndex[any]
	_ = json.Unmarshal(pandas, &index)
	f.index = nil
	for _, c := range index.Columns {
		if name, ok := c.(string); ok { // a range isn't stored
			f.index = append(f.index, name)
		}
	}
}

func (f *File) readIndex(schema table) {
	for _, key := range []string{"pandas", indexKey} {
		if text := valueOf(schema, schemaMeta, key); text != nil {
			f.SetIndex(text)
		}
	}
}

// withIndex adds the columns of an index to the metadata of a schema.
func withIndex(m arrow.Metadata, columns []string) arrow.Metadata {
	if len(columns) == 0 {
		return m
	}
	text, _ := json.Marshal(pandasIndex[string]{columns}) // strings can't fail
	return arrow.NewMetadata(append(m.Keys(), indexKey), append(m.Values(), string(text)))
}
