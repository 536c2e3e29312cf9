package parquet

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"reflect"
	"testing"

	"github.com/parquet-go/parquet-go"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/storagetest/parttest"
	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

type parquetRow struct {
	ID     int64
	Small  *int32
	Score  *float64 `parquet:",optional"`
	Word   string   `parquet:",dict"`
	Text   *string  `parquet:",optional"`
	Tokens []int32  `parquet:",list"`
	Words  []string `parquet:",list"`
}

// TestParquetRoundTrip writes rows that span many pages and two row groups with parquet-go, and checks that they are
// read back unchanged with both data page versions.
func TestParquetRoundTrip(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	rows := make([]parquetRow, 5000)
	for i := range rows {
		row := parquetRow{ID: int64(i), Word: fmt.Sprint("word", r.IntN(50))}
		some := i/700%2 == 0 // many pages have no nulls
		if n := r.Int32N(100); n < 70 || some {
			row.Small = &n
		}
		if f := r.Float64(); f < 0.9 || some {
			row.Score = &f
		}
		if text := fmt.Sprintf("%0*d", r.IntN(1000), i); i%3 > 0 {
			row.Text = &text
		}
		for range r.IntN(5) * r.IntN(20) {
			row.Tokens = append(row.Tokens, r.Int32())
		}
		for k := range r.IntN(4) {
			row.Words = append(row.Words, fmt.Sprint(k))
		}
		rows[i] = row
	}
	for version := 1; version <= 2; version++ {
		name := filepath.Join(t.TempDir(), "rows.parquet")
		f, err := os.Create(name)
		if err != nil {
			t.Fatal(err)
		}
		w := parquet.NewGenericWriter[parquetRow](f, parquet.DataPageVersion(version), parquet.PageBufferSize(3000), parquet.MaxRowsPerRowGroup(4000), parquet.Compression(&parquet.Snappy))
		if _, err := w.Write(rows); err != nil {
			t.Fatal(err)
		}
		if err := w.Close(); err != nil {
			t.Fatal(err)
		}
		if err := f.Close(); err != nil {
			t.Fatal(err)
		}
		parts, err := parttest.Open(Format, name, format.Options{})
		if err != nil {
			t.Fatal(err)
		}
		if len(parts) != 2 {
			t.Errorf("%d parts, want 2", len(parts))
		}
		columns, err := parttest.ReadAll(parts)
		if err != nil {
			t.Fatal(err)
		}
		for i, want := range rows {
			var got parquetRow
			for _, c := range columns {
				if c.Null != nil && c.Null[i] {
					continue
				}
				value := c.Column.Row(i)
				switch c.Name {
				case "ID":
					got.ID = batch.Append[int64](nil, value)[0]
				case "Small":
					got.Small = &batch.Append[int32](nil, value)[0]
				case "Score":
					got.Score = &batch.Append[float64](nil, value)[0]
				case "Word":
					got.Word = string(value.Data)
				case "Text":
					text := string(value.Data)
					got.Text = &text
				case "Tokens":
					got.Tokens = batch.Append[int32](nil, value)
				case "Words":
					if err := json.Unmarshal(value.Data, &got.Words); err != nil {
						t.Fatal(err)
					}
					if len(got.Words) == 0 {
						got.Words = nil
					}
				}
			}
			if !reflect.DeepEqual(got, want) {
				a, _ := json.Marshal(got)
				b, _ := json.Marshal(want)
				t.Fatalf("version %d, row %d:\n%s\nwant\n%s", version, i, a, b)
			}
		}
	}
}

// TestParquetReadsDoNotShareBuffers checks that the rows passed to a Read callback are not overwritten if other row
// groups are read before the callback returns.
func TestParquetReadsDoNotShareBuffers(t *testing.T) {
	type row struct{ N int64 }
	name := filepath.Join(t.TempDir(), "rows.parquet")
	rows := make([]row, 5000)
	for i := range rows {
		rows[i].N = int64(i)
	}
	if err := parquet.WriteFile(name, rows, parquet.MaxRowsPerRowGroup(1000)); err != nil {
		t.Fatal(err)
	}
	parts, err := parttest.Open(Format, name, format.Options{})
	if err != nil {
		t.Fatal(err)
	}
	next := int64(0)
	for _, p := range parts {
		err := p.Read(t.Context(), note.Discard, func(columns []format.Column) error {
			for range 10 {
				if _, err := parttest.ReadAll(parts); err != nil {
					return err
				}
			}
			for _, n := range batch.View[int64](columns[0].Column) {
				if n != next {
					return fmt.Errorf("row %d is %d", next, n)
				}
				next++
			}
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
	}
}

// TestParquet33BitDeltas reads a file written by DuckDB, which delta-encodes 32-bit integers with 33-bit deltas. The
// file was generated with:
//
//	copy (select (i*2654435761 % 4294967296 - 2147483648)::int a,
//	             (i*2654435761 % 4294967296)::uinteger b from range(300) t(i))
//	to 'deltas.parquet' (format parquet, parquet_version v2)
func TestParquet33BitDeltas(t *testing.T) {
	parts, err := parttest.Open(Format, "../testdata/deltas.parquet", format.Options{})
	if err != nil {
		t.Fatal(err)
	}
	columns, err := parttest.ReadAll(parts)
	if err != nil {
		t.Fatal(err)
	}
	a, b := batch.View[int32](columns[0].Column), batch.View[uint32](columns[1].Column)
	for i := range 300 {
		if want := uint32(i) * 2654435761; b[i] != want || a[i] != int32(want-1<<31) {
			t.Fatalf("row %d: %d and %d, want %d and %d", i, a[i], b[i], int32(want-1<<31), want)
		}
	}
}
