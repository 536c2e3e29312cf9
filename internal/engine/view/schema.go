package view

import (
	"slices"

	"github.com/shardfeed/shardfeed/internal/storage"
)

// schema determines the columns of a Set's batches from those of its tables, and how each table's values are converted
// to them. Its methods are in columns.go, rowcolumns.go and the files that they use, such as adapt.go.
type schema struct {
	Columns []storage.Column // the columns of the batches

	// BucketColumn is the column that buckets are sorted by, or "" without buckets. If the user supplies the lengths
	// instead of a column, it is explicitLengthsMarker.
	BucketColumn string

	// FixedLists has the length of each list column that contains vectors, which PadMultiple must not lengthen.
	FixedLists map[string]int

	set           *Set // defines the sample numbers in steps
	tables        []*sourceTable
	encodesValues bool     // storage.Options.Whole: values carry their types, for reading rows individually
	padValues     [][]byte // each column's encoded padding value, or nil
	addsMask      bool     // whether the last column is an attention mask that no table has
}

// tablesWithSchema returns the tables that have a schema. It omits streams whose rows are opaque bytes to be decoded by
// another process.
func (s *schema) tablesWithSchema() []*sourceTable {
	return slices.DeleteFunc(slices.Clone(s.tables), (*sourceTable).isOpaque)
}
