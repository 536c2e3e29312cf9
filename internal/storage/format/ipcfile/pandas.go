package ipcfile

import (
	"cmp"
	"encoding/json"
	"slices"

	"github.com/apache/arrow/go/v15/arrow"

	"github.com/shardfeed/shardfeed/internal/encoding/stablejson"
	"github.com/shardfeed/shardfeed/internal/storage/columns/colnames"
)

// indexKey is the schema metadata key under which shardfeed stores a pandasIndex. The key "pandas" is not used,
// because pyarrow would then expect complete pandas metadata.
const indexKey = "shardfeed:index"

// pandasIndex is the subset of the pandas schema metadata that lists a DataFrame's index columns.
type pandasIndex[T any] struct {
	Columns []T `json:"index_columns"`
}

// Index returns the columns that were the index of a pandas DataFrame.
func (f *File) Index() []string { return f.indexColumns }

// SetIndex sets the index columns from JSON-encoded pandas metadata. Malformed metadata results in no index columns.
func (f *File) SetIndex(pandas []byte) {
	var index pandasIndex[any]
	_ = json.Unmarshal(pandas, &index)
	f.indexColumns = nil
	for _, c := range index.Columns {
		if name, ok := c.(string); ok { // skip a RangeIndex, which is not stored as a column
			f.indexColumns = append(f.indexColumns, name)
		}
	}
}

// NameColumns returns the names of the top-level fields, in which each empty name is replaced as in a CSV file. Leading
// fields without a name are recorded as an index: Polars keeps those names from a CSV file that pandas has written.
func (f *File) NameColumns(written []string) []string {
	if !slices.Contains(written, "") {
		return written
	}
	names := colnames.Distinct(written)
	for i, name := range written {
		names[i] = cmp.Or(name, names[i]) // a repeated name is an error when it is read
	}
	for _, name := range names[:colnames.IndexLevels(written)] {
		if !slices.Contains(f.indexColumns, name) {
			f.indexColumns = append(f.indexColumns, name)
		}
	}
	return names
}

func (f *File) readIndex(schema table) {
	for _, key := range []string{"pandas", indexKey} {
		if text := metadataValue(schema, slotSchemaMetadata, key); text != nil {
			f.SetIndex(text)
		}
	}
}

// withIndex returns the schema metadata m extended with the names of the pandas index columns, if there are any.
func withIndex(m arrow.Metadata, columns []string) arrow.Metadata {
	if len(columns) == 0 {
		return m
	}
	text, _ := stablejson.Marshal(pandasIndex[string]{columns}) // marshaling strings cannot fail
	return arrow.NewMetadata(append(m.Keys(), indexKey), append(m.Values(), string(text)))
}
