package tablelog

import (
	"context"
	"encoding/json"
	"fmt"
	"reflect"
	"slices"

	"github.com/shardfeed/shardfeed/shards/internal/format"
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

// warnSchemaEvolution warns if a column of an Iceberg table was renamed, dropped or changed to another type. Added
// columns are read correctly and need no warning.
func (t *Table) warnSchemaEvolution(ctx context.Context, schemas []tableSchema, currentID int) {
	current := map[int]tableField{}
	for _, schema := range schemas {
		for _, field := range schema.Fields {
			if schema.ID == currentID {
				current[field.ID] = field
			}
		}
	}
	for _, schema := range schemas {
		for _, field := range schema.Fields {
			if !reflect.DeepEqual(field, current[field.ID]) {
				t.warnSchemaMismatch(ctx, fmt.Sprintf("column %q was renamed, dropped or given another type, "+
					"but older files are read as they were written", field.Name))
				return
			}
		}
	}
}

// warnPartitionTypeMismatch warns if a partition column's type in the Delta schema differs from the type inferred
// from the directory names.
func (t *Table) warnPartitionTypeMismatch(ctx context.Context, schemaJSON string) {
	var schema tableSchema
	if json.Unmarshal([]byte(schemaJSON), &schema) != nil {
		return // there is nothing to compare with
	}
	texts := format.TextPartitions(t.data)
	for _, field := range schema.Fields {
		isText, isPartition := texts[field.Name]
		readAs, matchingTypes := "integers", []string{"byte", "short", "integer", "long"}
		if isText {
			readAs, matchingTypes = "text", []string{"string"}
		}
		if declared := fmt.Sprint(field.Type); isPartition && !slices.Contains(matchingTypes, declared) {
			t.warnSchemaMismatch(ctx, fmt.Sprintf("partition column %q has type %q, but is read as %s", field.Name, declared, readAs))
		}
	}
}

func (t *Table) warnSchemaMismatch(ctx context.Context, difference string) {
	format.Warn(ctx, fmt.Sprintf("%s: the rows differ from the schema of this %s: %s; "+
		"to apply the schema, %s", t.path(), t.kind.name, difference, t.kind.advice))
}
