package records_test

import (
	"bytes"
	"reflect"
	"slices"
	"testing"

	"github.com/apache/arrow/go/v15/arrow"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/shards"
	"github.com/shardfeed/shardfeed/shards/records"
)

// openSingleRowRecords splits record into one record per row, and opens a table that contains the given number of
// copies of that sequence.
func openSingleRowRecords(t *testing.T, record arrow.Record, copies int) *shards.Table {
	var rows []arrow.Record
	for i := range record.NumRows() {
		row := record.NewSlice(i, i+1)
		defer row.Release()
		rows = append(rows, row)
	}
	table, err := records.Open(slices.Repeat(rows, copies), shards.Options{Nulls: true})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { table.Close() })
	return table
}

func TestMergingRecordsPreservesValuesAndNulls(t *testing.T) {
	for _, c := range testColumns {
		record, _ := recordFromJSON(t, c.typ, c.rows)
		want, err := records.ToBatch(record, shards.Options{Nulls: true})
		if err != nil {
			t.Fatal(err)
		}
		got, err := openSingleRowRecords(t, record, 2).Read(t.Context(), batch.Step{Samples: []int{3, 1, 5}})
		if err != nil {
			t.Fatal(err)
		}
		for _, f := range want.Layout.Fields() {
			a, b := got.Column(f.Name), want.Column(f.Name)
			sameValues := bytes.Equal(a.Data, b.Data) && slices.Equal(a.Offsets, b.Offsets)
			if !sameValues || !reflect.DeepEqual(got.Nulls, want.Nulls) {
				t.Errorf("%v: got %v with the nulls %v, want %v and %v", c.typ, a.Data, got.Nulls, b.Data, want.Nulls)
			}
		}
	}
}

func TestOpenMergesSmallRecords(t *testing.T) {
	const rows = 9000 // too many to merge into one record
	record, _ := recordFromJSON(t, number, `[1, 2, 3]`)
	table := openSingleRowRecords(t, record, rows/3)
	if limit := 2 * 4 * rows * record.NumCols(); table.Bytes() > limit {
		t.Errorf("the table has %d bytes, want at most %d", table.Bytes(), limit)
	}
	// sampling orders depend on these boundaries
	if want := []int{rows}; !slices.Equal(table.Rows(), want) || !slices.Equal(table.Units(), want) {
		t.Errorf("got the shards %v and the units %v, want %v", table.Rows(), table.Units(), want)
	}
}
