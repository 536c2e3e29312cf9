package records_test

import (
	"fmt"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/apache/arrow/go/v15/arrow"
	"github.com/parquet-go/parquet-go"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/shards"
	"github.com/shardfeed/shardfeed/shards/records"
)

// readParquetRows writes rows with parquet-go, and reads them back as one batch.
func readParquetRows[T any](t *testing.T, rows []T) *batch.Batch {
	name := filepath.Join(t.TempDir(), "rows.parquet")
	check(parquet.WriteFile(name, rows))
	return readAll(t, must(shards.Open(name, shards.Options{Nulls: true, Cache: t.TempDir()})))
}

// checkListAllocations checks that Scan reads lists of three or four items with at most limit allocations per list.
func checkListAllocations[T any](t *testing.T, item T, limit float64) {
	t.Helper()
	type row struct {
		Items []T `parquet:",list"`
	}
	want := make([]row, 256)
	for i := range want {
		want[i].Items = slices.Repeat([]T{item}, 3+i%2)
	}
	b := readParquetRows(t, want)
	defer b.Release()
	var got []row
	perRow := testing.AllocsPerRun(10, func() { got = must(batch.Scan[row](b)) }) / float64(len(want))
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got rows that begin with %+v, want %+v", got[:2], want[:2])
	}
	if perRow > limit {
		t.Errorf("%T: got %.1f allocations per row, want at most %v", item, perRow, limit)
	}
}

func TestScanOfStructListsAllocatesLittle(t *testing.T) {
	type message struct{ Role, Content string }
	checkListAllocations(t, message{"user", "one line\nand \"another\""}, 4)
	type box struct {
		X, Y  float32
		Class int
	}
	checkListAllocations(t, box{0.5, 2, 7}, 2)
	type label string
	type event struct {
		Label   label
		Count   int16
		IsValid bool
		At      time.Time
		Note    *string
		Score   *float64
	}
	checkListAllocations(t, event{Label: "click", Count: -3, IsValid: true, At: time.Unix(1e9, 0).UTC()}, 7) // each time allocates once
}

func TestScanExplainsThatIntervalIsNotDuration(t *testing.T) {
	expectAdvice := func(_ any, err error) {
		t.Helper()
		if text := fmt.Sprint(err); !strings.Contains(text, "interval") || strings.Contains(strings.ToLower(text), "json") {
			t.Errorf("got the error %v, want one about intervals that does not mention JSON", err)
		}
	}
	toBatch := func(typ arrow.DataType, rows string) *batch.Batch {
		return must(records.ToBatch(recordFromArrays(nil, arrayFromJSON(typ, rows)), shards.Options{}))
	}
	for typ, rows := range map[arrow.DataType]string{
		arrow.FixedWidthTypes.MonthDayNanoInterval: `[{"months": 1, "days": 2, "nanoseconds": 3}]`,
		arrow.FixedWidthTypes.DayTimeInterval:      `[{"days": 2, "milliseconds": 3}]`,
		arrow.FixedWidthTypes.MonthInterval:        `[{"months": 1}]`,
	} {
		expectAdvice(batch.Scan[struct{ C0 time.Duration }](toBatch(typ, rows)))
		expectAdvice(batch.Scan[struct{ C0 []*time.Duration }](toBatch(arrow.ListOf(typ), "["+rows+"]")))
	}

	// The advice of the message works.
	type interval struct{ Months, Days, Nanoseconds int64 }
	b := toBatch(arrow.FixedWidthTypes.MonthDayNanoInterval, `[{"months": 1, "days": 2, "nanoseconds": 3}]`)
	if got, err := batch.Scan[struct{ C0 interval }](b); err != nil || got[0].C0 != (interval{1, 2, 3}) {
		t.Errorf("got %v, %v, want the interval {1 2 3}", got, err)
	}

	// Parquet stores an interval as 12 bytes.
	expectAdvice(batch.Scan[struct{ C0 time.Duration }](readParquetRows(t, []struct{ C0 [12]byte }{{[12]byte{1}}})))
}
