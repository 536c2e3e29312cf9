package discover

import (
	"context"
	"encoding/json"
	"fmt"
	"reflect"
	"slices"

	"github.com/shardfeed/shardfeed/shards/internal/format"
)

// tableSchema is a schema in the log of an Iceberg or Delta table. Only Iceberg has the IDs.
type tableSchema struct {
	ID     int `json:"schema-id"`
	Fields []tableField
}

type tableField struct {
	ID   int
	Name string
	Type any // a name, or an object for a nested type
}

// warnOfEvolvedSchema warns if an Iceberg table has changed a column. Added columns are read correctly.
func (t *loggedTable) warnOfEvolvedSchema(ctx context.Context, schemas []tableSchema, currentID int) {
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
				t.warnOfSchema(ctx, fmt.Sprintf("column %q was renamed, dropped or given another type, "+
					"but older files are read as they were written", field.Name))
				return
			}
		}
	}
}

// warnOfPartitionTypes warns if a Delta schema declares other types than the partition directories suggest.
func (t *loggedTable) warnOfPartitionTypes(ctx context.Context, schemaJSON string) {
	var schema tableSchema
	if json.Unmarshal([]byte(schemaJSON), &schema) != nil {
		return // there is nothing to compare with
	}
	texts := format.HiveTexts(t.data)
	for _, field := range schema.Fields {
		isText, isPartition := texts[field.Name]
		readAs, matchingTypes := "integers", []string{"byte", "short", "integer", "long"}
		if isText {
			readAs, matchingTypes = "text", []string{"string"}
		}
		if declared := fmt.Sprint(field.Type); isPartition && !slices.Contains(matchingTypes, declared) {
			t.warnOfSchema(ctx, fmt.Sprintf("partition column %q has type %q, but is read as %s", field.Name, declared, readAs))
		}
	}
}

func (t *loggedTable) warnOfSchema(ctx context.Context, difference string) {
	format.Warn(ctx, fmt.Sprintf("%s: the rows differ from the schema of this %s table: %s; "+
		"to apply the schema, export the table to Parquet with %s", t.path(), t.kind.name, difference, t.kind.library))
}
