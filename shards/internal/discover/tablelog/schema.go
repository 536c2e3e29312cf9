package tablelog

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"

	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/source"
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

// warnPartitionTypeMismatch warns if a partition column's type in the Delta schema differs from the type inferred
// from the directory names.
func (t *Table) warnPartitionTypeMismatch(ctx context.Context, files []source.File) {
	var schema tableSchema
	if json.Unmarshal([]byte(t.delta.schema), &schema) != nil {
		return // there is nothing to compare with
	}
	texts := format.TextPartitions(files)
	for _, field := range schema.Fields {
		isText, isPartition := texts[field.Name]
		readAs, matchingTypes := "integers", []string{"byte", "short", "integer", "long"}
		if isText {
			readAs, matchingTypes = "text", []string{"string"}
		}
		if declared := fmt.Sprint(field.Type); isPartition && !slices.Contains(matchingTypes, declared) {
			format.Warn(ctx, fmt.Sprintf("%s: the rows differ from the schema of this %s: partition column %q has type %q, but is read as %s; "+
				"to apply the schema, %s", t.Path(), t.kind.name, field.Name, declared, readAs, t.kind.advice))
		}
	}
}
