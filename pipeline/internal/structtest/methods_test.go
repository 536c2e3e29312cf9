package structtest

import (
	"bytes"
	"encoding/json"
	"fmt"
	"log/slog"
	"math"
	"net"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/mirror"
	"github.com/shardfeed/shardfeed/internal/rows/traits"
	"github.com/shardfeed/shardfeed/internal/storage"
	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
	"github.com/shardfeed/shardfeed/pipeline"
	"github.com/shardfeed/shardfeed/pipeline/convert"
	"github.com/shardfeed/shardfeed/shards"
	"github.com/shardfeed/shardfeed/shards/records"
)

// The encodings of the following types depend on the file format, so calling the wrong unmarshal method produces a
// wrong value.

// label is an enum that is encoded in JSON as a string such as "class 2". Like many enums, it decodes unrecognized
// input as zero.
type label int32

func (l label) MarshalJSON() ([]byte, error) { return fmt.Appendf(nil, `"class %d"`, l), nil }

func (l *label) UnmarshalJSON(text []byte) error {
	_, _ = fmt.Sscanf(string(text), `"class %d"`, (*int32)(l))
	return nil
}

// cents is an amount of money that is encoded in JSON as dollars: 1250 becomes 12.50.
type cents int32

func (c cents) MarshalJSON() ([]byte, error) { return fmt.Appendf(nil, "%.2f", float64(c)/100), nil }

func (c *cents) UnmarshalJSON(text []byte) error {
	dollars, err := strconv.ParseFloat(string(text), 64)
	*c = cents(math.Round(dollars * 100))
	return err
}

// grams is a mass that MarshalCSV encodes in kilograms ("2.000"), and MarshalText with a unit ("2000 g").
type grams int32

func (g grams) MarshalCSV() (string, error)  { return fmt.Sprintf("%.3f", float64(g)/1000), nil }
func (g grams) MarshalText() ([]byte, error) { return fmt.Appendf(nil, "%d g", g), nil }

func (g *grams) UnmarshalCSV(text string) error {
	kilograms, err := strconv.ParseFloat(text, 64)
	*g = grams(math.Round(kilograms * 1000))
	return err
}

func (g *grams) UnmarshalText(text []byte) error {
	_, err := fmt.Sscanf(string(text), "%d g", (*int32)(g))
	return err
}

// ordinal is a zero-based index whose text encoding is one-based.
type ordinal int32

func (o ordinal) MarshalText() ([]byte, error) { return fmt.Append(nil, int64(o)+1), nil }

func (o *ordinal) UnmarshalText(text []byte) error {
	n, err := strconv.ParseInt(string(text), 10, 64)
	*o = ordinal(n - 1)
	return err
}

// marked is a string that MarshalText prefixes with "t", and MarshalJSON with "js".
type marked string

func (m marked) MarshalText() ([]byte, error) { return []byte("t" + m), nil }
func (m marked) MarshalJSON() ([]byte, error) { return json.Marshal("js" + string(m)) }

func (m *marked) UnmarshalText(text []byte) error {
	*m = marked(text[min(1, len(text)):])
	return nil
}

func (m *marked) UnmarshalJSON(text []byte) error {
	err := json.Unmarshal(text, (*string)(m))
	*m = (*m)[min(2, len(*m)):]
	return err
}

// toggle is a bool whose JSON encoding is negated.
type toggle bool

func (b toggle) MarshalJSON() ([]byte, error) { return json.Marshal(!bool(b)) }

func (b *toggle) UnmarshalJSON(text []byte) error {
	*b = string(text) == "false"
	return nil
}

// span is a range whose JSON encoding differs from its fields: the JSON has an end index instead of the length.
type span struct{ Start, Length int32 }

type spanInJSON struct {
	Start int64
	Last  struct{ Index int64 }
}

func (s span) MarshalJSON() ([]byte, error) {
	object := spanInJSON{Start: int64(s.Start)}
	object.Last.Index = int64(s.Start) + int64(s.Length)
	return json.Marshal(object)
}

func (s *span) UnmarshalJSON(text []byte) error {
	var object spanInJSON
	err := json.Unmarshal(text, &object)
	*s = span{int32(object.Start), int32(object.Last.Index - object.Start)}
	return err
}

// stack is a slice whose JSON encoding lists the elements in reverse order.
type stack []int32

func (s stack) MarshalJSON() ([]byte, error) {
	reversed := append([]int32{}, s...)
	slices.Reverse(reversed)
	return json.Marshal(reversed)
}

func (s *stack) UnmarshalJSON(text []byte) error {
	err := json.Unmarshal(text, (*[]int32)(s))
	slices.Reverse(*s)
	return err
}

var leavesWithMethods = []any{label(0), cents(0), grams(0), ordinal(0), marked(""), toggle(false), span{}, stack{}, slog.Level(0), 0}

// writeRowsToFile writes rows to a temporary file, using the Go library for the file extension ext, and returns the
// file's path.
func writeRowsToFile[T any](t *testing.T, ext string, rows ...T) string {
	var file bytes.Buffer
	back := make([]T, len(rows))
	must(t, writers[ext](&file, reflect.ValueOf(rows), reflect.ValueOf(&back).Elem()))
	name := filepath.Join(t.TempDir(), "rows."+ext)
	must(t, os.WriteFile(name, file.Bytes(), 0o600))
	return name
}

// convertToShards converts the named file with convert.Write, and returns the resulting shards as a dataset.
func convertToShards(t *testing.T, name string) pipeline.Dataset {
	table, err := shards.Open(name, shards.Options{Nulls: true, Cache: t.TempDir()})
	must(t, err)
	defer table.Close()
	dir := filepath.Join(t.TempDir(), "shards")
	_, err = convert.Write(t.Context(), table, dir, convert.Options{})
	must(t, err)
	return pipeline.Files(dir, shards.Options{})
}

// TestScanUsesUnmarshalerOfSourceFormat checks that Scan selects unmarshal methods by the format of the original
// file, even after the rows have been converted to shards or transformed.
func TestScanUsesUnmarshalerOfSourceFormat(t *testing.T) {
	type row struct {
		Label   label
		Price   cents
		Mass    grams
		Ordinal ordinal
		Name    marked
		Span    span
	}
	rows := []row{{2, 1250, 2000, 0, "ash", span{3, 4}}, {0, 100, 15000, 7, "elm", span{1, 0}}}
	for ending := range writers {
		t.Run(ending, func(t *testing.T) {
			name := writeRowsToFile(t, ending, rows...)
			file := pipeline.Files(name, shards.Options{})
			checkScan(t, convertToShards(t, name), defaultConfig, rows...)
			checkScan(t, file, defaultConfig, rows...)
			checkScan(t, file, defaultConfig, &rows[0], &rows[1])
			checkScan(t, file, copyConfig, rows...)
			checkScan(t, copyToShards(t, copyToShards(t, file, defaultConfig), copyConfig), defaultConfig, rows...)
			checkScan(t, pipeline.Concat(file, copyToShards(t, file, defaultConfig)), defaultConfig, slices.Concat(rows, rows)...)
			checkScan(t, file, structTransformConfig(func(rows []row) []row { return rows }), rows...)
		})
	}
}

func TestWriterCopyPreservesSourceFormat(t *testing.T) {
	name, dir := filepath.Join(t.TempDir(), "rows.csv"), filepath.Join(t.TempDir(), "copy")
	must(t, os.WriteFile(name, []byte("x\n2.000\n"), 0o600))
	table, err := shards.Open(name, shards.Options{Cache: t.TempDir()})
	must(t, err)
	defer table.Close()
	w, err := shards.Create(dir, shards.WriterConfig{})
	must(t, err)
	must(t, w.Copy(t.Context(), table, batch.Step{Samples: []int{0}}))
	must(t, w.Close())
	checkScan(t, pipeline.Files(dir, shards.Options{}), defaultConfig, one[grams]{2000})
}

func TestUnknownSourceFormatUsesUnmarshalJSON(t *testing.T) {
	dollars := copyToShards(t, pipeline.Own("rows", table[one[float64]]{{12.5}}), defaultConfig)
	checkScan(t, dollars, defaultConfig, one[cents]{1250})
	checkScan(t, pipeline.Concat(dollars, newTextDataset(t, "a.jsonl", `{"X": 1.50}`)), defaultConfig, one[cents]{1250}, one[cents]{150})
}

// TestArrowFilesAreDistinguishedFromLegacyShards checks that Scan calls UnmarshalJSON for shards that do not record
// their source format, but not for a standalone Arrow file with the same contents.
func TestArrowFilesAreDistinguishedFromLegacyShards(t *testing.T) {
	old := filepath.Join(t.TempDir(), "old")
	w, err := shards.Create(old, shards.WriterConfig{}) // as in v0.6.0, Write records no source format
	must(t, err)
	must(t, w.Write(batch.Values("X", []int32{12})))
	must(t, w.Close())
	content, err := os.ReadFile(filepath.Join(old, "part-00000.arrow"))
	must(t, err)
	foreign := t.TempDir()
	must(t, os.WriteFile(filepath.Join(foreign, "prices.arrow"), content, 0o600))
	for dir, want := range map[string]cents{old: 1200, foreign: 12} {
		opts := shards.Options{Cache: t.TempDir()}
		index := filepath.Join(t.TempDir(), "data.index")
		_, err := shards.WriteIndex(dir, index, shards.IndexOptions{Options: opts})
		must(t, err)
		files, _ := filepath.Glob(dir + "/*.arrow")
		for _, path := range []string{dir, dir + "/*.arrow", files[0], index} {
			checkScan(t, pipeline.Files(path, opts), defaultConfig, one[cents]{want})
			stream, err := storage.OpenStream(path, mirror.To[storage.Options](opts))
			must(t, err)
			if isBinary := stream.Traits().Format == traits.Binary; isBinary != (dir == foreign) {
				t.Errorf("a stream of %s has the format %q", path, stream.Traits().Format)
			}
			must(t, stream.Close())
		}
	}
}

func TestArrowRecordRoundTripPreservesSourceFormat(t *testing.T) {
	type row struct {
		Price cents
		Span  span
	}
	rows := []row{{1250, span{3, 4}}}
	batches := map[string]*batch.Batch{}
	var err error
	batches["structs"], err = batch.FromStructs(batch.Step{Samples: []int{0}}, rows)
	must(t, err)
	for _, ending := range []string{"jsonl", "parquet"} {
		table, err := shards.Open(writeRowsToFile(t, ending, rows...), shards.Options{Cache: t.TempDir()})
		must(t, err)
		defer table.Close()
		batches[ending], err = table.Read(t.Context(), batch.Step{Samples: []int{0}})
		must(t, err)
	}
	for name, b := range batches {
		record, err := records.FromBatch(b, nil)
		must(t, err)
		for range 2 { // the second call reuses the cached conversion plan
			back, err := records.ToBatch(record, shards.Options{})
			must(t, err)
			if got, err := batch.Scan[row](back); err != nil || !slices.Equal(got, rows) {
				t.Errorf("%s: got %v and the error %v, want %v", name, got, err, rows)
			}
		}
	}
}

func TestScanFailsIfSourceFormatIsAmbiguous(t *testing.T) {
	lines, binary := newTextDataset(t, "a.jsonl", `{"X": 12}`), newParquetDataset(t, one[int64]{1200})
	checkScanFails[one[cents]](t, pipeline.Concat(pipeline.Concat(lines, binary), lines), defaultConfig)
	checkScanFails[one[cents]](t, copyToShards(t, pipeline.Concat(lines, binary), defaultConfig), defaultConfig)
	checkScan(t, pipeline.Concat(lines, binary), defaultConfig, one[int]{12}, one[int]{1200})
	// With one row per batch, the first shard is already on disk when the Parquet rows are written.
	for _, rowsPerBatch := range []int{0, 1} {
		dir := filepath.Join(t.TempDir(), "shards")
		w, err := shards.Create(dir, shards.WriterConfig{RowsPerBatch: rowsPerBatch})
		must(t, err)
		for _, source := range []pipeline.Dataset{lines, lines, binary} {
			must(t, forEachBatch(t, source, defaultConfig, w.WriteBatch))
		}
		must(t, w.Close())
		checkScanFails[one[cents]](t, pipeline.Files(dir, shards.Options{}), defaultConfig)
		checkScan(t, pipeline.Files(dir, shards.Options{}), defaultConfig, one[int]{12}, one[int]{12}, one[int]{1200})
	}
}

// received records the input of its UnmarshalJSON or UnmarshalCSV method.
type received struct{ text string }

func (r *received) UnmarshalJSON(text []byte) error { r.text = string(text); return nil }
func (r *received) UnmarshalCSV(text string) error  { r.text = text; return nil }

func TestUnmarshalersReceiveExpectedInput(t *testing.T) {
	lines := newTextDataset(t, "a.jsonl", `{"id": 9007199254740993, "x": {"a": 2.50, "b": {"c": [true], "d": "<é>"}}}`, `{"id": 2, "x": null}`)
	const object = `{"a":2.5,"b":{"c":[true],"d":"<é>"}}`
	checkScan(t, lines, defaultConfig, received{`{"id":9007199254740993,"x":` + object + "}"}, received{`{"id":2}`})
	checkScan(t, lines, defaultConfig, one[received]{received{object}}, one[received]{received{"null"}})
	checkScan(t, lines, defaultConfig, one[*received]{&received{object}}, one[*received]{})
	checkScan(t, lines, defaultConfig, one[json.RawMessage]{json.RawMessage(object)}, one[json.RawMessage]{})
	cells := newTextDataset(t, "a.csv", "id,x", "1,2.50", "2,")
	checkScan(t, cells, defaultConfig, one[received]{received{"2.5"}}, one[received]{})
	checkScan(t, newTextDataset(t, "a.csv", "id,x", "1,a", "2,"), defaultConfig, one[*received]{&received{"a"}}, one[*received]{})
	checkScanFails[one[grams]](t, cells, defaultConfig)
	checkScanFails[one[received]](t, newParquetDataset(t, one[span]{}), defaultConfig)
}

func TestParquetBytesBypassUnmarshalText(t *testing.T) {
	type row struct {
		One  net.IP
		List []net.IP
	}
	want := row{net.IP{10, 0, 0, 1}, []net.IP{{10, 0, 0, 2}}}
	checkScan(t, newParquetDataset(t, want), defaultConfig, want)
}

// date is a time.Time that is decoded from YYYY-MM-DD in JSON and CSV. It also inherits UnmarshalText from time.Time,
// but the JSON and CSV libraries prefer the format-specific methods.
type date struct{ time.Time }

func (d *date) UnmarshalJSON(text []byte) error {
	return d.UnmarshalCSV(strings.Trim(string(text), `"`))
}

func (d *date) UnmarshalCSV(text string) (err error) {
	d.Time, err = time.Parse(time.DateOnly, text)
	return err
}

func TestFormatSpecificUnmarshalerTakesPrecedence(t *testing.T) {
	want := one[date]{date{time.Date(2024, 3, 4, 0, 0, 0, 0, time.UTC)}}
	checkScan(t, newTextDataset(t, "a.jsonl", `{"x": "2024-03-04"}`), defaultConfig, want)
	checkScan(t, newTextDataset(t, "a.csv", "x", "2024-03-04"), defaultConfig, want)
}

func TestFillTextDoesNotAddKeysToIntegerMap(t *testing.T) {
	lines := newTextDataset(t, "a.jsonl", `{"text": "a", "x": {"up": 1}}`, `{"text": "b", "x": {"down": 2}}`)
	filled := pipeline.Config{Options: shards.Options{FillText: map[string]string{"*": "?"}}}
	checkScan(t, lines, filled, one[map[string]int]{map[string]int{"up": 1}}, one[map[string]int]{map[string]int{"down": 2}})
}

func TestNestedFloatsMayBeNaNOrInfinite(t *testing.T) {
	type score struct{ Kept, Ignored float64 }
	type scores struct {
		Map  map[string]float64
		List []score
	}
	file := newParquetDataset(t, scores{map[string]float64{"a": math.NaN(), "b": math.Inf(-1)}, []score{{math.Inf(1), math.NaN()}}})
	got, err := scanAll[struct {
		Map  map[string]float32
		List []struct{ Kept float64 }
	}](t, file, defaultConfig)
	if want := "[{map[a:NaN b:-Inf] [{+Inf}]}]"; err != nil || fmt.Sprint(got) != want {
		t.Errorf("got %v, %v, want %s", got, err, want)
	}
}
