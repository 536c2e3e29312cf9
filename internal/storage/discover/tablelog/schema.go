package tablelog

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"

	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// tableSchema is a schema from the transaction log of an Iceberg or Delta table. Schema and field IDs are set only
// for Iceberg.
type tableSchema struct {
	ID     int `json:"schema-id"`
	Fields []tableField
}

type tableField struct {
	ID   int
	Name string
	Type any // a type name, or a JSON object for a nested type
}

// namesByID returns the name of each field of an Iceberg schema, including the nested ones.
func (s tableSchema) namesByID() map[int]string {
	names := map[int]string{}
	var addNested func(typ any)
	addNested = func(typ any) {
		object, _ := typ.(map[string]any)
		fields, _ := object["fields"].([]any)
		for _, field := range fields {
			field, _ := field.(map[string]any)
			id, _ := field["id"].(float64)
			names[int(id)] = fmt.Sprint(field["name"])
			addNested(field["type"])
		}
		for _, key := range []string{"element", "key", "value"} { // of lists and maps
			if inner := object[key]; inner != nil {
				addNested(inner)
			}
		}
	}
	for _, field := range s.Fields {
		names[field.ID] = field.Name
		addNested(field.Type)
	}
	return names
}

// checkSchemaEvolution returns an error if current lacks a column of the schemas that an Iceberg table's files were
// written with, or gives it another name. Added columns and widened types are read correctly.
func checkSchemaEvolution(written []tableSchema, current tableSchema) error {
	currentNames := current.namesByID()
	for _, schema := range written {
		names := schema.namesByID()
		for _, id := range slices.Sorted(maps.Keys(names)) {
			if names[id] != currentNames[id] {
				return fmt.Errorf("column %q was renamed or dropped, but older files still contain it", names[id])
			}
		}
	}
	return nil
}

// partitionTypeNames maps the Delta types that a partition column can be read as to their names in shards.Options.Types.
var partitionTypeNames = map[string]string{
	"string": "string", "boolean": "bool", "float": "float64", "double": "float64",
	"byte": "int64", "short": "int64", "integer": "int64", "long": "int64",
}

// deltaFields returns the top-level fields that the log of a Delta table declares, if any.
func (t *Table) deltaFields() []tableField {
	var schema tableSchema
	if json.Unmarshal([]byte(t.delta.schema), &schema) != nil {
		return nil
	}
	return schema.Fields
}

// AddPartitionTypes adds to types those that the log declares for the partition columns of the selected files, which
// must be sorted by name.
func (t *Table) AddPartitionTypes(types map[string]string, selected []source.File) {
	partitions := format.TextPartitions(resolveNames(t.workDir, t.dataAmong(selected)))
	for _, field := range t.deltaFields() {
		name := partitionTypeNames[fmt.Sprint(field.Type)]
		if _, isPartition := partitions[field.Name]; isPartition && name != "" {
			types[field.Name] = name
		}
	}
}

// warnUnsupportedPartitionTypes warns if a partition column of a Delta table has a type, such as date, that it cannot be read as.
func (t *Table) warnUnsupportedPartitionTypes(notes note.Sink, files []source.File) {
	texts := format.TextPartitions(files)
	for _, field := range t.deltaFields() {
		isText, isPartition := texts[field.Name]
		readAs := "integers"
		if isText {
			readAs = "text"
		}
		if declared := fmt.Sprint(field.Type); isPartition && partitionTypeNames[declared] == "" {
			notes.Warnf("%s: the rows differ from the schema of this %s: partition column %q has type %q, but is read as %s; "+
				"to apply the schema, %s", t.Path(), t.kind.name, field.Name, declared, readAs, t.kind.advice)
		}
	}
}
