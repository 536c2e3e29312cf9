package records_test

import (
	"context"
	"fmt"
	"log"
	"strings"

	"github.com/apache/arrow/go/v15/arrow"
	"github.com/apache/arrow/go/v15/arrow/array"
	"github.com/apache/arrow/go/v15/arrow/memory"

	"github.com/shardfeed/shardfeed/pipeline"
	"github.com/shardfeed/shardfeed/shards"
	"github.com/shardfeed/shardfeed/shards/records"
)

func Example() {
	table, err := records.Open([]arrow.Record{trees()}, shards.Options{})
	check(err)
	defer table.Close()
	data, err := pipeline.Own("trees", table).Open(context.Background(), pipeline.Config{BatchSize: 3})
	check(err)
	defer data.Close()
	for b, err := range data.Epoch(context.Background(), 0, 0) {
		check(err)
		record, err := records.FromBatch(b, nil)
		check(err)
		fmt.Println(record.Column(0))
		record.Release()
	}
	// Output: ["elm" "oak" "ash"]
}

func trees() arrow.Record {
	schema := arrow.NewSchema([]arrow.Field{{Name: "name", Type: arrow.BinaryTypes.String}}, nil)
	record, _, err := array.RecordFromJSON(memory.DefaultAllocator, schema, strings.NewReader(`[{"name": "ash"}, {"name": "elm"}, {"name": "oak"}]`))
	check(err)
	return record
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
