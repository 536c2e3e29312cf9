package records_test

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/apache/arrow/go/v15/arrow"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/shards"
	"github.com/shardfeed/shardfeed/shards/records"
)

// TestOpenIPCAllocatesRecordsOnce also checks the values. They differ between records, so that the test fails if a
// record refers to a message body whose memory was reused.
func TestOpenIPCAllocatesRecordsOnce(t *testing.T) {
	for name, columnsOf := range map[string]func(record int) []batch.Column{
		"vectors": func(record int) []batch.Column {
			return []batch.Column{batch.Values("vector", slices.Repeat([]float32{float32(record)}, 256*384), 384)}
		},
		"growing texts": func(record int) []batch.Column {
			text := fmt.Sprint(record, strings.Repeat("x", 500+record))
			return []batch.Column{batch.Strings("text", slices.Repeat([]string{text}, 256))}
		},
		"numbers": func(record int) (columns []batch.Column) {
			for i := range 10 {
				columns = append(columns, batch.Values(fmt.Sprint("c", i), slices.Repeat([]int64{int64(record + i)}, 2048)))
			}
			return columns
		},
	} {
		t.Run(name, func(t *testing.T) {
			var all []arrow.Record
			want := map[string][]byte{}
			for i := range 64 {
				columns := columnsOf(i)
				b := must(batch.From(batch.Step{Samples: make([]int, columns[0].Rows)}, columns...))
				all = append(all, must(records.FromBatch(b, nil)))
				for _, c := range columns {
					want[c.Name] = append(want[c.Name], c.Data...)
				}
			}
			stream := encodeIPCStream(all[0].Schema(), all...)
			var table *shards.Table
			onHeap := bytesAllocatedBy(func() { table = must(records.OpenIPC(bytes.NewReader(stream), shards.Options{})) })
			factor := float64(onHeap) / float64(len(stream))
			if factor > 1.6 && !testing.Short() { // -short is used with the race detector, which allocates more
				t.Errorf("OpenIPC allocated %.2f times the size of the stream, want at most 1.6", factor)
			}
			got := readAll(t, table)
			defer got.Release()
			for column, data := range want {
				if !bytes.Equal(got.Column(column).Data, data) {
					t.Errorf("column %s differs from the values that were written", column)
				}
			}
		})
	}
}
