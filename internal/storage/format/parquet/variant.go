package parquet

import (
	"context"
	"encoding/json"
	"slices"
	"strings"

	"github.com/apache/arrow/go/v15/arrow"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/note"
)

// A VARIANT holds a value of any type in a binary encoding, which this package does not decode. The struct that
// stores it, with the fields metadata, value and typed_value, is not what the user wants, so reading it is an error.

// fieldPath holds the name of a top-level field, followed by the names of nested struct fields. Lists add no name.
type fieldPath []string

// overlaps reports whether p and other are the same field, or one contains the other.
func (p fieldPath) overlaps(other fieldPath) bool {
	n := min(len(p), len(other))
	return slices.Equal(p[:n], other[:n])
}

// variants returns the paths of the file's VARIANT fields.
func (f *file) variants() (paths []fieldPath) {
	for _, n := range f.fields {
		paths = append(paths, n.variants(fieldPath{n.Name})...)
	}
	// Spark 4.0 records the type only in its own copy of the schema.
	text, _ := f.schema.Metadata().GetValue("org.apache.spark.sql.parquet.row.metadata")
	var sparkSchema any
	if len(paths) == 0 && strings.Contains(text, `"variant"`) && json.Unmarshal([]byte(text), &sparkSchema) == nil {
		paths = sparkVariants(sparkSchema, nil)
	}
	return paths
}

// variants returns the paths of the VARIANT fields in n's subtree. path is the path of n.
func (n *node) variants(path fieldPath) (paths []fieldPath) {
	if n.isVariant {
		return []fieldPath{path}
	}
	for _, child := range n.children {
		childPath := path
		if n.Type.ID() == arrow.STRUCT {
			childPath = append(slices.Clip(path), child.Name)
		}
		paths = append(paths, child.variants(childPath)...)
	}
	return paths
}

// sparkVariants returns the paths of the VARIANT fields in sparkType, the decoded JSON of the Spark type at path.
func sparkVariants(sparkType any, path fieldPath) (paths []fieldPath) {
	if sparkType == "variant" {
		return []fieldPath{path}
	}
	nested, ok := sparkType.(map[string]any)
	if !ok {
		return nil
	}
	fields, _ := nested["fields"].([]any)
	for _, element := range fields {
		field, _ := element.(map[string]any)
		name, _ := field["name"].(string)
		paths = append(paths, sparkVariants(field["type"], append(slices.Clip(path), name))...)
	}
	return slices.Concat(paths, sparkVariants(nested["elementType"], path), sparkVariants(nested["valueType"], path))
}

// rejectVariants marks each column that overlaps one of variants as unreadable in parts, which belong to the file in.
func rejectVariants(in *format.File, parts []format.Part, variants []fieldPath) {
	if len(parts) == 0 || len(variants) == 0 {
		return
	}
	causes := map[int]error{} // by column index
	for i, c := range parts[0].Columns {
		path := fieldPath(slices.DeleteFunc(slices.Clone(c.Path), func(name string) bool { return name == "" })) // "" stands for a list
		if len(path) == 0 {
			path = fieldPath{c.Name}
		}
		if k := slices.IndexFunc(variants, path.overlaps); k >= 0 {
			causes[i] = in.Err(fault.Optionf("column %q has Parquet's VARIANT type, which is not supported; "+
				"write the file again with the column cast to JSON or another type (to_json in Spark, ::JSON in DuckDB), "+
				"or list only the other columns in Options.Columns", strings.Join(variants[k], ".")))
		}
	}
	for i, p := range parts {
		for k, cause := range causes {
			p.Columns[k].Fault = cause.Error()
		}
		parts[i].Read = func(ctx context.Context, notes note.Sink, write func([]format.Column) error) error {
			return p.Read(ctx, notes, func(columns []format.Column) error {
				for k, cause := range causes {
					columns[k] = format.UnreadableColumn(columns[k].Name, columns[k].Rows, cause)
				}
				return write(columns)
			})
		}
	}
}
