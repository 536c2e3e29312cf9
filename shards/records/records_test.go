package records_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/apache/arrow/go/v15/arrow"
	"github.com/apache/arrow/go/v15/arrow/array"
	"github.com/apache/arrow/go/v15/arrow/ipc"
	"github.com/apache/arrow/go/v15/arrow/memory"

	"github.com/shardfeed/shardfeed/batch"
	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
	"github.com/shardfeed/shardfeed/shards"
	"github.com/shardfeed/shardfeed/shards/records"
)

var text, number = arrow.BinaryTypes.String, arrow.PrimitiveTypes.Int32

// testColumns lists Arrow types to test, each with three rows of data in JSON.
var testColumns = []struct {
	typ  arrow.DataType
	rows string
}{
	{number, `[1, 2, 3]`},
	{number, `[1, null, 3]`},
	{arrow.FixedWidthTypes.Boolean, `[false, true, null]`},
	{text, `["a", null, "ccc"]`},
	{arrow.BinaryTypes.LargeBinary, `["YQ==", "", "YWJj"]`},
	{arrow.FixedWidthTypes.Timestamp_ms, `[1, 2, 3]`},
	{&arrow.Decimal128Type{Precision: 9, Scale: 2}, `["1.25", "2.5", null]`},
	{&arrow.Decimal128Type{Precision: 20}, `["1", "9007199254740993", "3"]`},
	{&arrow.DictionaryType{IndexType: number, ValueType: text}, `["a", "b", "a"]`},
	{arrow.ListOf(number), `[[1], [2, null], []]`},
	{arrow.ListOf(arrow.PrimitiveTypes.Uint8), `[[1], [2, 3], [4]]`},
	{arrow.FixedSizeListOf(2, number), `[[1, 2], [3, 4], [5, 6]]`},
	{arrow.ListOf(arrow.ListOf(number)), `[[[1, 2]], [[3]], [[4], [5]]]`},
	{arrow.ListOf(text), `[["a"], null, ["b", "c"]]`},
	{arrow.StructOf(arrow.Field{Name: "a", Type: number}, arrow.Field{Name: "b", Type: text}), `[{"a": 1, "b": "x"}, null, {"a": 3, "b": "z"}]`},
	{arrow.ListOf(arrow.StructOf(arrow.Field{Name: "b", Type: text})), `[[{"b": "x"}], [{"b": "y"}], []]`},
	{arrow.MapOf(text, number), `[[{"key": "a", "value": 1}], [{"key": "b", "value": 2}], []]`},
	{arrow.Null, `[null, null, null]`},
}

func recordFromJSON(t *testing.T, typ arrow.DataType, rows string) (arrow.Record, memory.Allocator) {
	alloc := memory.NewCheckedAllocator(memory.DefaultAllocator)
	t.Cleanup(func() { alloc.AssertSize(t, 0) })
	values, _, err := array.FromJSON(alloc, typ, strings.NewReader(rows))
	check(err)
	defer values.Release()
	record := array.NewRecord(arrow.NewSchema([]arrow.Field{{Name: "x", Type: typ, Nullable: true}}, nil), []arrow.Array{values}, 3)
	t.Cleanup(record.Release)
	return record, alloc
}

// formatBatch formats b as a string for comparison, and releases it. If err is not nil, it returns "refused".
func formatBatch(b *batch.Batch, err error) string {
	if err != nil {
		return "refused"
	}
	defer b.Release()
	all := fmt.Sprint(b.Kinds, b.Nulls, b.Traits.Units)
	for _, f := range b.Layout.Fields() {
		all += fmt.Sprint(f, b.Column(f.Name).Offsets, b.Column(f.Name).Data)
	}
	return all
}

func TestRecordsAndArrowFileYieldSameBatches(t *testing.T) {
	for _, c := range testColumns {
		record, _ := recordFromJSON(t, c.typ, c.rows)
		file, err := os.Create(filepath.Join(t.TempDir(), "a.arrow"))
		check(err)
		w, err := ipc.NewFileWriter(file, ipc.WithSchema(record.Schema()))
		check(err)
		// use an unchecked allocator, because the writer never releases dictionaries
		values, _, err := array.FromJSON(memory.DefaultAllocator, c.typ, strings.NewReader(c.rows))
		check(err)
		check(errors.Join(w.Write(array.NewRecord(record.Schema(), []arrow.Array{values}, 3)), w.Close(), file.Close()))
		pieces := []arrow.Record{record.NewSlice(0, 1), record.NewSlice(1, 1), record.NewSlice(1, 3)}
		for _, opts := range []shards.Options{{}, {Nulls: true}, {Fill: map[string]float64{"*": 0.5}}, {Nulls: true, MaxLength: 1}} {
			opts.Cache, opts.Warn = t.TempDir(), func(string) {}
			read := func(table *shards.Table, err error) string {
				if err != nil {
					return formatBatch(nil, err)
				}
				defer table.Close()
				return formatBatch(table.Read(t.Context(), batch.Step{Samples: []int{0, 1, 2}}))
			}
			want := read(shards.Open(file.Name(), opts))
			table, single := read(records.Open(pieces, opts)), formatBatch(records.ToBatch(record, opts))
			if table != want || single != want || opts.Nulls && opts.MaxLength == 0 && want == "refused" {
				t.Errorf("%v: the table has\n%s, the batch\n%s, and the file\n%s", c.typ, table, single, want)
			}
		}
		if b, err := records.ToBatch(pieces[1], shards.Options{}); err != nil || b.Rows() != 0 {
			t.Errorf("%v without rows: %v", c.typ, err)
		}
		for _, piece := range pieces {
			piece.Release()
		}
	}
}

func TestBatchToRecordRoundTrip(t *testing.T) {
	opts := shards.Options{Nulls: true}
	for _, c := range testColumns {
		record, alloc := recordFromJSON(t, c.typ, c.rows)
		b, err := records.ToBatch(record, opts)
		check(err)
		whole, err := records.FromBatch(b, alloc)
		check(err)
		b.Padded = 1
		unpadded, err := records.FromBatch(b, alloc)
		check(err)
		if got, want := formatBatch(records.ToBatch(whole, opts)), formatBatch(b, nil); got != want || unpadded.NumRows() != 2 {
			t.Errorf("%v: got\n%s, want\n%s; %d rows without padding", c.typ, got, want, unpadded.NumRows())
		}
		whole.Release()
		unpadded.Release()
	}
}

func TestOpenRejectsNilOrMismatchedRecords(t *testing.T) {
	numbers, _ := recordFromJSON(t, number, `[1, 2, 3]`)
	for _, bad := range [][]arrow.Record{nil, {nil}, {numbers, trees()}} {
		if _, err := records.Open(bad, shards.Options{}); err == nil {
			t.Errorf("%v was opened", bad)
		}
	}
}
