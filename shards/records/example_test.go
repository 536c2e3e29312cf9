package records_test

import (
	"context"
	"fmt"
	"io"
	"log"
	"os"
	"path/filepath"
	"strings"
	"sync"

	"github.com/apache/arrow/go/v15/arrow"
	"github.com/apache/arrow/go/v15/arrow/array"
	"github.com/apache/arrow/go/v15/arrow/ipc"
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

// This example loads a query result through an IPC stream. It works with any version of the Arrow library, as long as
// writeIPC imports that version.
func ExampleOpenIPC() {
	result, err := array.NewRecordReader(trees().Schema(), []arrow.Record{trees(), trees()})
	check(err)
	defer result.Release()

	r, w := io.Pipe()
	var writer sync.WaitGroup
	writer.Go(func() { w.CloseWithError(writeIPC(w, result)) })
	table, err := records.OpenIPC(r, shards.Options{Nulls: true})
	r.Close() // stops the writer if OpenIPC has failed
	writer.Wait()
	check(err)
	defer table.Close()
	fmt.Println(table.Len(), "rows of", table.Fields())
	// Output: 6 rows of [name uint8[-1]]
}

// This example writes a large query result to a file, which is memory-mapped instead of copied to memory.
func Example_largeResult() {
	result, err := array.NewRecordReader(trees().Schema(), []arrow.Record{trees(), trees()})
	check(err)
	defer result.Release()
	dir, err := os.MkdirTemp("", "result")
	check(err)
	defer os.RemoveAll(dir)

	file, err := os.Create(filepath.Join(dir, "result.arrow"))
	check(err)
	check(writeIPC(file, result))
	check(file.Close())
	table, err := shards.Open(file.Name(), shards.Options{Nulls: true})
	check(err)
	defer table.Close()
	fmt.Println(table.Len(), "rows of", table.Fields())
	// Output: 6 rows of [name uint8[-1]]
}

// writeIPC writes the records of a query as an IPC stream.
func writeIPC(to io.Writer, result array.RecordReader) error {
	w := ipc.NewWriter(to, ipc.WithSchema(result.Schema()))
	for result.Next() {
		if err := w.Write(result.Record()); err != nil {
			return err
		}
	}
	if err := result.Err(); err != nil {
		return err // without the end marker, so that the rows don't pass for complete
	}
	return w.Close()
}

// trees returns a record with one string column that contains three tree names.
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
