package structtest

import (
	"context"
	"database/sql"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/parquet-go/parquet-go"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/pipeline"
	"github.com/shardfeed/shardfeed/shards"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func newTextDataset(t *testing.T, name string, lines ...string) pipeline.Dataset {
	name = filepath.Join(t.TempDir(), name)
	must(t, os.WriteFile(name, []byte(strings.Join(lines, "\n")+"\n"), 0o600))
	return pipeline.Files(name, shards.Options{})
}

func newParquetDataset[T any](t *testing.T, rows ...T) pipeline.Dataset {
	name := filepath.Join(t.TempDir(), "rows.parquet")
	must(t, parquet.WriteFile(name, rows))
	return pipeline.Files(name, shards.Options{})
}

// table is an in-memory dataset backed by a slice of structs.
type table[T any] []T

func (s table[T]) Len() int { return len(s) }

func (s table[T]) Read(ctx context.Context, step batch.Step) (*batch.Batch, error) {
	rows, _ := batch.Slice(s)(ctx, step)
	return batch.FromStructs(step, rows.Items)
}

// forEachBatch reads one epoch of d sequentially and calls fn for each batch. It stops at the first error.
func forEachBatch(t *testing.T, d pipeline.Dataset, cfg pipeline.Config, fn func(*batch.Batch) error) error {
	cfg.Order, cfg.BatchSize, cfg.Nulls, cfg.Cache = "sequential", 3, true, t.TempDir()
	p, err := d.Open(t.Context(), cfg)
	if err != nil {
		return err
	}
	defer p.Close()
	for b, err := range p.Epoch(t.Context(), 0, 0) {
		if err == nil {
			err = fn(b)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func scanAll[T any](t *testing.T, d pipeline.Dataset, cfg pipeline.Config) (all []T, err error) {
	err = forEachBatch(t, d, cfg, func(b *batch.Batch) error {
		rows, err := batch.Scan[T](b)
		if err == nil {
			all = append(all, rows[:b.Rows()]...)
		}
		return err
	})
	return all, err
}

// copyToShards reads d with cfg, writes the batches to shards, and returns those shards as a dataset.
func copyToShards(t *testing.T, d pipeline.Dataset, cfg pipeline.Config) pipeline.Dataset {
	dir := filepath.Join(t.TempDir(), "shards")
	w, err := shards.Create(dir, shards.WriterConfig{})
	must(t, err)
	must(t, forEachBatch(t, d, cfg, w.WriteBatch))
	must(t, w.Close())
	return pipeline.Files(dir, shards.Options{})
}

var defaultConfig pipeline.Config

// copyConfig has a transform that builds a new batch from the columns of its input.
var copyConfig = pipeline.Config{Transform: func(_ context.Context, b *batch.Batch) (*batch.Batch, error) {
	var columns []batch.Column
	for _, f := range b.Layout.Fields() {
		columns = append(columns, b.Column(f.Name))
	}
	return batch.From(b.Step, columns...)
}}

// checkScan checks that scanning all rows of d into values of type T returns want.
func checkScan[T any](t *testing.T, d pipeline.Dataset, cfg pipeline.Config, want ...T) {
	t.Helper()
	if got, err := scanAll[T](t, d, cfg); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, %v, want %+v", got, err, want)
	}
}

// checkScanFails checks that scanning d into values of type T fails with an error that mentions the field X.
func checkScanFails[T any](t *testing.T, d pipeline.Dataset, cfg pipeline.Config) {
	t.Helper()
	if got, err := scanAll[T](t, d, cfg); err == nil || !strings.Contains(err.Error(), ".X") {
		t.Errorf("got %+v, %v, want an error that mentions field X", got, err)
	}
}

// one is a row type with a single column, X.
type one[T any] struct{ X T }

// structTransformConfig returns a Config whose transform scans each batch into structs, passes them to change, and
// builds a new batch from the result.
func structTransformConfig[T any](change func([]T) []T) pipeline.Config {
	return pipeline.Config{Transform: func(_ context.Context, b *batch.Batch) (*batch.Batch, error) {
		rows, err := batch.Scan[T](b)
		if err != nil {
			return nil, err
		}
		return batch.FromStructs(batch.Step{}, change(rows))
	}}
}

func TestTransformCanReplaceNullWithValue(t *testing.T) {
	fill := structTransformConfig(func(rows []one[*int]) []one[*int] { return append(rows[:1], one[*int]{new(40)}) })
	ages := newTextDataset(t, "a.csv", "id,x", "1,30", "2,")
	want := []one[*int]{{new(30)}, {new(40)}}
	checkScan(t, ages, fill, want...)
	checkScan(t, copyToShards(t, ages, fill), defaultConfig, want...)
}

// TestTransformWithoutSampleIndicesWarns checks that a transform that returns batches without sample indices causes a
// warning. If the transform keeps the number of rows, padding rows must still be marked as padding.
func TestTransformWithoutSampleIndicesWarns(t *testing.T) {
	for _, copies := range []int{1, 2} {
		cfg := structTransformConfig(func(rows []one[int]) []one[int] { return slices.Repeat(rows, copies) })
		var warned atomic.Bool
		cfg.Warn = func(text string) { warned.CompareAndSwap(false, strings.Contains(text, "FromStructs")) }
		cfg.World = 4
		total := 0
		for cfg.Rank = range cfg.World {
			rows, err := scanAll[one[int]](t, pipeline.Own("rows", make(table[one[int]], 101)), cfg)
			must(t, err)
			total += len(rows)
		}
		if !warned.Load() || copies == 1 && total != 101 {
			t.Errorf("%d copies: %d rows, warned: %v", copies, total, warned.Load())
		}
	}
}

func TestCustomDatasetPreservesTextAndJSONTypes(t *testing.T) {
	type post struct {
		Text string
		Tags []string
	}
	type loose struct{ Text, Tags any }
	own := pipeline.Own("posts", table[post]{{"12", []string{"a"}}})
	want := loose{"12", []any{"a"}}
	checkScan(t, copyToShards(t, pipeline.Concat(own, copyToShards(t, own, defaultConfig)), defaultConfig), defaultConfig, want, want)
}

func TestScanRespectsTimeUnits(t *testing.T) {
	type coarse struct {
		X time.Time `parquet:",timestamp(millisecond)"`
	}
	type day struct {
		X int32 `parquet:",date"`
	}
	early, late := time.UnixMilli(-1500).UTC(), time.Unix(1e9, 7).UTC()
	millis := newParquetDataset(t, coarse{early})
	checkScan(t, copyToShards(t, millis, defaultConfig), defaultConfig, coarse{early})
	checkScan(t, pipeline.Concat(millis, newParquetDataset(t, one[time.Time]{late})), defaultConfig, coarse{early}, coarse{late})
	checkScan(t, newParquetDataset(t, day{2}), defaultConfig, coarse{time.Date(1970, 1, 3, 0, 0, 0, 0, time.UTC)})
	checkScan(t, millis, defaultConfig, one[time.Duration]{-1500 * time.Millisecond})
	checkScan(t, millis, defaultConfig, one[sql.NullTime]{sql.NullTime{Time: early, Valid: true}})
	moving := pipeline.Config{Transform: func(_ context.Context, b *batch.Batch) (*batch.Batch, error) {
		b.Retain()
		moved, err := b.Move(nil)
		if err == nil {
			_, err = batch.Scan[coarse](moved)
		}
		return moved, err
	}}
	checkScan(t, millis, moving, coarse{early})
	w, err := shards.Create(filepath.Join(t.TempDir(), "shards"), shards.WriterConfig{})
	must(t, err)
	defer w.Close()
	must(t, forEachBatch(t, millis, defaultConfig, w.WriteBatch))
	if forEachBatch(t, newParquetDataset(t, one[time.Time]{late}), defaultConfig, w.WriteBatch) == nil {
		t.Error("WriteBatch accepted two different time units for one column")
	}
	mixed := pipeline.Concat(millis, newParquetDataset(t, one[int64]{1}))
	if got, err := scanAll[coarse](t, mixed, defaultConfig); err == nil || !strings.Contains(err.Error(), "plain numbers") {
		t.Errorf("got %+v, %v, want an error about times beside plain numbers", got, err)
	}
	checkScanFails[one[time.Duration]](t, newParquetDataset(t, day{1 << 30}), defaultConfig)
}

func TestScanReadsDecimalsExactlyOrFails(t *testing.T) {
	type price struct {
		X int64 `parquet:",decimal(2:18)"`
	}
	prices := []price{{1200}, {-29}, {999_999_999_999_999}}
	checkScan(t, newParquetDataset(t, prices...), defaultConfig, prices...)
	checkScan(t, pipeline.Own("prices", table[price](prices)), defaultConfig, prices...)
	type nested struct {
		List []price
		Map  map[string]price
	}
	all := nested{prices, map[string]price{"a": {1200}}}
	checkScan(t, newParquetDataset(t, all), defaultConfig, all)
	checkScan(t, copyToShards(t, newParquetDataset(t, all), copyConfig), defaultConfig, all)
	checkScanFails[price](t, newParquetDataset(t, price{1e17 + 1}), defaultConfig)
	checkScanFails[price](t, pipeline.Concat(newParquetDataset(t, price{100}), newParquetDataset(t, one[float64]{100})), defaultConfig)
}

func TestScanReadsNestedByteSlicesAsStrings(t *testing.T) {
	bytes := newParquetDataset(t, one[[][]byte]{[][]byte{[]byte("abc")}})
	words := one[[]string]{[]string{"abc"}}
	checkScan(t, bytes, defaultConfig, words)
	checkScan(t, copyToShards(t, bytes, copyConfig), defaultConfig, words)
	dir := t.TempDir()
	must(t, parquet.WriteFile(filepath.Join(dir, "a.parquet"), []one[[][]byte]{{[][]byte{{1}}}}))
	must(t, parquet.WriteFile(filepath.Join(dir, "b.parquet"), []one[[]string]{{[]string{"abcd"}}}))
	checkScanFails[one[[]string]](t, pipeline.Files(dir, shards.Options{}), defaultConfig)
	checkScan(t, newParquetDataset(t, one[map[string][]byte]{map[string][]byte{"keys": {'v'}}}), defaultConfig, one[map[string]string]{map[string]string{"keys": "v"}})
	checkScanFails[one[[]string]](t, pipeline.Concat(bytes, newParquetDataset(t, words)), defaultConfig)
}

// TestScanNullHandling checks that Scan turns a null into a zero value for nullable types, omitempty fields and empty
// CSV strings, and returns an error for other fields.
func TestScanNullHandling(t *testing.T) {
	type sparse struct {
		X int    `json:"x,omitempty"`
		Y string `json:"y,omitempty"`
	}
	lines := newTextDataset(t, "a.jsonl", `{"id": 1, "x": 2, "y": "a"}`, `{"id": 2}`)
	filled := pipeline.Config{Options: shards.Options{Fill: map[string]float64{"x": -1}, FillText: map[string]string{"y": "?"}}}
	checkScan(t, lines, defaultConfig, sparse{2, "a"}, sparse{})
	checkScan(t, lines, filled, sparse{2, "a"}, sparse{-1, "?"})
	checkScan(t, lines, filled, one[*int]{new(2)}, one[*int]{})
	checkScan(t, lines, defaultConfig, one[any]{json.Number("2")}, one[any]{})
	checkScanFails[one[int]](t, lines, defaultConfig)
	checkScanFails[sparse](t, lines, pipeline.Config{Options: shards.Options{Columns: []string{"id"}}})
	checkScanFails[one[string]](t, newTextDataset(t, "a.jsonl", `{"x": "a"}`, `{"x": null}`), defaultConfig)
	checkScanFails[one[*string]](t, newTextDataset(t, "a.jsonl", `{"y": "a", "z": null}`), defaultConfig)
	cells := newTextDataset(t, "a.csv", "id,x", "1,a", "2,")
	checkScan(t, cells, defaultConfig, one[string]{"a"}, one[string]{})
	checkScan(t, cells, defaultConfig, one[sql.NullString]{sql.NullString{String: "a", Valid: true}}, one[sql.NullString]{})
	for _, empty := range []pipeline.Dataset{newTextDataset(t, "a.csv", "id,x", "1,"), newTextDataset(t, "a.jsonl", `{"id": 1, "x": null}`)} {
		checkScan(t, empty, defaultConfig, one[*string]{})
		checkScan(t, empty, defaultConfig, one[[]sparse]{})
		checkScanFails[one[time.Time]](t, empty, defaultConfig)
	}
}

// TestCSVTextColumnKeepsNullMarkers checks that "NA" and "null" are read as ordinary strings in a CSV column that
// contains other text. Scan must fail if the column contains only null markers.
func TestCSVTextColumnKeepsNullMarkers(t *testing.T) {
	checkScanFails[one[string]](t, newTextDataset(t, "a.csv", "id,x", "1,null", "2,"), defaultConfig)
	checkScan(t, newTextDataset(t, "a.csv", "id,x", "1,DE", "2,NA", "3,null"), defaultConfig, one[string]{"DE"}, one[string]{"NA"}, one[string]{"null"})
}

func TestStructTagOfSourceFormatTakesPrecedence(t *testing.T) {
	type swapped struct {
		A int64 `json:"a" parquet:"b"`
		B int64 `json:"b" parquet:"a"`
		C int64 `json:"-" parquet:"c"`
	}
	checkScan(t, newParquetDataset(t, swapped{1, 2, 3}), defaultConfig, swapped{1, 2, 0})
	checkScan(t, newTextDataset(t, "a.jsonl", `{"a": 1, "b": 2}`), defaultConfig, swapped{1, 2, 0})
}

// id imitates a UUID type: it is a byte array that implements sql.Scanner. Its UnmarshalText method always fails.
type id [4]byte

func (*id) UnmarshalText(text []byte) error { return fmt.Errorf("%q is no id", text) }

func (v *id) Scan(value any) error {
	copy(v[:], value.([]byte))
	return nil
}

func TestSQLScannerReceivesRawBytes(t *testing.T) {
	type row struct {
		One  id
		List []id
	}
	want := row{id{1, 2, 3, 200}, []id{{4, 5, 6, 7}}}
	checkScan(t, newParquetDataset(t, want), defaultConfig, want)
}

func TestMapKeysMayContainDots(t *testing.T) {
	type site struct{ N *int }
	checkScan(t, newTextDataset(t, "a.jsonl", `{"id": 1, "x": {"a.org": {"n": 1}}}`), defaultConfig, one[map[string]site]{map[string]site{"a.org": {new(1)}}})
	checkScan(t, newTextDataset(t, "a.jsonl", `{"id": 1, "x": {"a.org": 1}}`), defaultConfig, one[map[string]int]{map[string]int{"a.org": 1}})
}
