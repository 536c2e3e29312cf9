package records_test

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"image"
	"image/png"
	"io"
	"math"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/apache/arrow/go/v15/arrow"
	"github.com/apache/arrow/go/v15/arrow/array"
	"github.com/apache/arrow/go/v15/arrow/ipc"
	"github.com/apache/arrow/go/v15/arrow/memory"
	"github.com/parquet-go/parquet-go"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/pipeline"
	"github.com/shardfeed/shardfeed/shards"
	"github.com/shardfeed/shardfeed/shards/records"
)

func must[T any](value T, err error) T {
	check(err)
	return value
}

func arrayFromJSON(typ arrow.DataType, rows string) arrow.Array {
	values, _, err := array.FromJSON(memory.DefaultAllocator, typ, strings.NewReader(rows))
	return must(values, err)
}

// recordFromArrays returns a record with the given arrays as columns, named c0, c1 and so on.
func recordFromArrays(metadata map[string]string, arrays ...arrow.Array) arrow.Record {
	var fields []arrow.Field
	for i, a := range arrays {
		fields = append(fields, arrow.Field{Name: fmt.Sprint("c", i), Type: a.DataType(), Nullable: true})
	}
	return array.NewRecord(arrow.NewSchema(fields, new(arrow.MetadataFrom(metadata))), arrays, int64(arrays[0].Len()))
}

func encodeIPCStream(schema *arrow.Schema, all ...arrow.Record) []byte {
	var stream bytes.Buffer
	w := ipc.NewWriter(&stream, ipc.WithSchema(schema))
	for _, record := range all {
		check(w.Write(record))
	}
	check(w.Close())
	return stream.Bytes()
}

func writeArrowFile(t *testing.T, all ...arrow.Record) string {
	file := must(os.Create(filepath.Join(t.TempDir(), "rows.arrow")))
	w := must(ipc.NewFileWriter(file, ipc.WithSchema(all[0].Schema())))
	for _, record := range all {
		check(w.Write(record))
	}
	check(errors.Join(w.Close(), file.Close()))
	return file.Name()
}

func readAll(t *testing.T, table *shards.Table) *batch.Batch {
	defer table.Close()
	step := batch.Step{}
	for i := range table.Len() {
		step.Samples = append(step.Samples, i)
	}
	return must(table.Read(t.Context(), step))
}

// readColumnAsJSON returns all rows of column c0 as a JSON array. If the column is not stored as JSON, it returns the
// string "a tensor".
func readColumnAsJSON(t *testing.T, table *shards.Table) string {
	b := readAll(t, table)
	if b.Kinds["c0"] != "json" {
		return "a tensor"
	}
	var rows []json.RawMessage
	for i := range b.Rows() {
		row := b.Column("c0").Row(i).Data
		if b.Null("c0", i).Row {
			row = nil
		}
		rows = append(rows, row)
	}
	return string(must(json.Marshal(rows)))
}

func TestNestedNullListsArePreserved(t *testing.T) {
	list, pair := arrow.ListOf(number), arrow.FixedSizeListOf(2, number)
	for _, c := range []struct {
		typ    arrow.DataType
		rows   string
		tensor bool
	}{
		{typ: arrow.ListOf(list), rows: `[[null,[5,6]],[[1],[2,3,4]]]`},
		{typ: arrow.ListOf(list), rows: `[[[1,2]],null,[null,[5,null]]]`},
		{typ: arrow.ListOf(pair), rows: `[[[1,2]],[null,[5,6]]]`},
		{typ: arrow.FixedSizeListOf(2, pair), rows: `[[[1,2],[3,4]],null,[null,[5,6]]]`},
		{typ: arrow.ListOf(arrow.ListOf(list)), rows: `[[[[1],[2]]],[[null,[5]]]]`},
		{typ: arrow.ListOf(arrow.ListOf(arrow.FixedWidthTypes.Boolean)), rows: `[[[true,false]],[null,[false,null]]]`},
		{typ: arrow.ListOf(list), rows: `[[[1,2]],null,[[null,null]]]`, tensor: true},
		{typ: arrow.FixedSizeListOf(2, pair), rows: `[[[1,2],[3,4]],null]`, tensor: true},
	} {
		want := c.rows
		if c.tensor {
			want = "a tensor"
		}
		whole := recordFromArrays(nil, arrayFromJSON(c.typ, c.rows))
		var rows []json.RawMessage
		check(json.Unmarshal([]byte(c.rows), &rows))
		var single []arrow.Record
		for _, row := range rows {
			single = append(single, recordFromArrays(nil, arrayFromJSON(c.typ, "["+string(row)+"]")))
		}
		for _, all := range [][]arrow.Record{{whole}, single} {
			opts := shards.Options{Nulls: true, Cache: t.TempDir(), Warn: func(message string) { t.Error(message) }}
			for source, table := range map[string]*shards.Table{
				"records": must(records.Open(all, opts)),
				"file":    must(shards.Open(writeArrowFile(t, all...), opts)),
				"stream":  must(records.OpenIPC(bytes.NewReader(encodeIPCStream(whole.Schema(), all...)), opts)),
			} {
				if got := readColumnAsJSON(t, table); got != want {
					t.Errorf("%v in %d records of the %s: got %s, want %s", c.typ, len(all), source, got, want)
				}
			}
		}
	}
}

func TestNestedNullListInParquetIsPreserved(t *testing.T) {
	schema := parquet.NewSchema("rows", parquet.Group{"c0": parquet.List(parquet.Optional(parquet.List(parquet.Int(32))))})
	var file bytes.Buffer
	w := parquet.NewWriter(&file, schema)
	five, six := parquet.Int32Value(5), parquet.Int32Value(6)
	for _, row := range []parquet.Row{
		{five.Level(0, 3, 0), six.Level(2, 3, 0)},
		{parquet.NullValue().Level(0, 1, 0), five.Level(1, 3, 0), six.Level(2, 3, 0)},
	} {
		must(w.WriteRows([]parquet.Row{row}))
		check(w.Flush())
	}
	check(w.Close())
	name := filepath.Join(t.TempDir(), "rows.parquet")
	check(os.WriteFile(name, file.Bytes(), 0o600))
	const want = `[[[5,6]],[null,[5,6]]]`
	if got := readColumnAsJSON(t, must(shards.Open(name, shards.Options{Cache: t.TempDir()}))); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

// labeledImageRecord returns a record with PNG images in column c0 and class labels in column c1, in the format of
// Hugging Face Datasets.
func labeledImageRecord() arrow.Record {
	files := array.NewBinaryBuilder(memory.DefaultAllocator, arrow.BinaryTypes.Binary)
	for _, width := range []int{3, 5} {
		gray := image.NewGray(image.Rect(0, 0, width, 4))
		gray.Pix = bytes.Repeat([]byte{byte(40 * width)}, len(gray.Pix))
		var file bytes.Buffer
		check(png.Encode(&file, gray))
		files.Append(file.Bytes())
	}
	images := must(array.NewStructArray([]arrow.Array{files.NewArray(), arrayFromJSON(text, `["a.png","b.png"]`)}, []string{"bytes", "path"}))
	features := `{"info":{"features":{"c0":{"_type":"Image"},"c1":{"_type":"ClassLabel","names":["cat","dog"]}}}}`
	return recordFromArrays(map[string]string{"huggingface": features}, images, arrayFromJSON(arrow.PrimitiveTypes.Int64, `[0,1]`))
}

// firstBatch returns the first batch of a dataset, and the class names of its label columns.
func firstBatch(t *testing.T, data pipeline.Dataset, images pipeline.Images) (*batch.Batch, map[string][]string) {
	cfg := pipeline.Config{Order: "sequential", BatchSize: 2, Images: images}
	cfg.Cache = t.TempDir()
	p := must(data.Open(t.Context(), cfg))
	defer p.Close()
	for b, err := range p.Epoch(t.Context(), 0, 0) {
		must(b, err).Retain()
		return b, p.Classes()
	}
	t.Fatal("the data has no batch")
	return nil, nil
}

func TestInMemoryTablePreservesImagesAndClassNames(t *testing.T) {
	table := must(records.Open([]arrow.Record{labeledImageRecord()}, shards.Options{}))
	defer table.Close()
	own, file := pipeline.Own("images", table), pipeline.Files(writeArrowFile(t, labeledImageRecord()), shards.Options{})
	for _, images := range []pipeline.Images{{}, {Height: 2, Width: 2}, {Encoded: true}} {
		for _, data := range []pipeline.Dataset{own, pipeline.Concat(own, file)} {
			got, classes := firstBatch(t, data, images)
			want, _ := firstBatch(t, file, images)
			if got, want := formatBatch(got, nil), formatBatch(want, nil); got != want || !slices.Equal(classes["c1"], []string{"cat", "dog"}) {
				t.Errorf("%+v: got\n%s with the classes %q, want\n%s", images, got, classes, want)
			}
		}
	}
}

func TestPipelineRejectsOptionsThatConflictWithOpenTable(t *testing.T) {
	record := recordFromArrays(nil, arrayFromJSON(number, `[1,null]`))
	fill := shards.Options{Fill: map[string]float64{"c0": 7}}
	for _, c := range []struct {
		table, config shards.Options
		want          string
	}{
		{shards.Options{Nulls: true}, fill, "Config.Fill"},
		{fill, shards.Options{Types: map[string]string{"c0": "category"}}, "Config.Types"},
		{fill, fill, "<nil>"},
	} {
		table := must(records.Open([]arrow.Record{record}, c.table))
		p, err := pipeline.Own("numbers", table).Open(t.Context(), pipeline.Config{Options: c.config})
		if !strings.Contains(fmt.Sprint(err), c.want) {
			t.Errorf("got the error %v, want %s", err, c.want)
		}
		if err == nil {
			p.Close()
		}
		table.Close()
	}
}

func TestDecodedImagesAreStoredAsNumbers(t *testing.T) {
	file := pipeline.Files(writeArrowFile(t, labeledImageRecord()), shards.Options{})
	for _, images := range []pipeline.Images{{}, {Type: batch.Float32}, {Height: 2, Width: 2}, {Encoded: true}} {
		want, _ := firstBatch(t, file, images)
		dir := filepath.Join(t.TempDir(), "shards")
		w := must(shards.Create(dir, shards.WriterConfig{}))
		check(errors.Join(w.WriteBatch(want), w.Close()))
		stored, _ := firstBatch(t, pipeline.Files(dir, shards.Options{}), pipeline.Images{Encoded: images.Encoded})
		kind := "number"
		if images.Encoded {
			kind = "image"
		}
		for _, got := range []*batch.Batch{stored, must(records.ToBatch(must(records.FromBatch(want, nil)), shards.Options{}))} {
			if got.Kinds["c0"] != kind {
				t.Errorf("%+v: got the kind %q, want %q", images, got.Kinds["c0"], kind)
			}
			for _, f := range want.Layout.Fields() {
				if got, want := fmt.Sprint(got.Column(f.Name), got.Column(f.Name).Data), fmt.Sprint(want.Column(f.Name), want.Column(f.Name).Data); got != want {
					t.Errorf("%+v: got %s, want %s", images, got, want)
				}
			}
		}
	}
	b, _ := firstBatch(t, file, pipeline.Images{Height: 2, Width: 2, Type: batch.BFloat16})
	if _, err := records.FromBatch(b, nil); err == nil || !strings.Contains(err.Error(), "Arrow does not support bfloat16") {
		t.Errorf("bfloat16 gives the error %v", err)
	}
}

func TestToBatchFastPathMatchesSlowPath(t *testing.T) {
	var all []arrow.Record
	for _, c := range testColumns {
		all = append(all, recordFromArrays(nil, arrayFromJSON(c.typ, c.rows), arrayFromJSON(number, `[4, 5, null]`)))
	}
	all = append(all, labeledImageRecord(),
		recordFromArrays(nil, arrayFromJSON(arrow.PrimitiveTypes.Int64, `[16777217, null, -3]`), arrayFromJSON(arrow.PrimitiveTypes.Float64, `[0.1, 1e300, null]`)),
		recordFromArrays(nil, arrayFromJSON(arrow.FixedSizeListOf(2, number), `[[1, 2], null, [5, null]]`), arrayFromJSON(arrow.FixedWidthTypes.Float16, `[1.5, 2, 3]`)))
	matrix := map[string][]string{"m": nil}
	for _, opts := range []shards.Options{
		{}, {Nulls: true}, {Columns: []string{"c1"}}, {Columns: []string{"c1", "c0"}, Nulls: true},
		{Fill: map[string]float64{"*": 0.5}}, {Fill: map[string]float64{"*": 1}}, {Fill: map[string]float64{"*": math.NaN()}, Nulls: true},
		{FillText: map[string]string{"*": "?"}, Nulls: true}, {Fill: map[string]float64{"c1": -1}, Optional: []string{"c0"}},
		{Matrices: matrix}, {Matrices: matrix, Nulls: true}, {Matrices: matrix, Fill: map[string]float64{"*": 0.5}},
		{Matrices: matrix, Fill: map[string]float64{"*": 1}, Nulls: true}, {Matrices: map[string][]string{"m": {"c1"}}, Nulls: true},
		{Nulls: true, MaxLength: 1}, {Nulls: true, Pad: map[string]float64{"c0": 9}}, {Nulls: true, Lists: []string{"c0"}},
	} {
		opts.Warn = func(string) {}
		for _, record := range all {
			n := record.NumRows()
			for _, rows := range [][2]int64{{0, n}, {0, 1}, {1, 2}, {0, 2}, {n - 1, n}, {1, 1}, {0, n}, {0, 1}} {
				piece := record.NewSlice(rows[0], rows[1])
				if got, want := formatBatch(records.ToBatch(piece, opts)), formatBatch(records.ReadAsTable(piece, opts)); got != want {
					t.Errorf("%v with %+v: got\n%s, want\n%s", piece, opts, got, want)
				}
			}
		}
	}
}

func newFloat64Record(rows, columns int) arrow.Record {
	values := array.NewFloat64Builder(memory.DefaultAllocator)
	values.AppendValues(make([]float64, rows), nil)
	return recordFromArrays(nil, slices.Repeat([]arrow.Array{values.NewArray()}, columns)...)
}

func bytesAllocatedBy(f func()) int {
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	f()
	runtime.ReadMemStats(&after)
	return int(after.TotalAlloc - before.TotalAlloc)
}

func TestOpenCopiesRecordsOnce(t *testing.T) {
	if testing.Short() {
		t.Skip("with the race detector, it takes long, and slices.Grow allocates each buffer twice")
	}
	const size = 64 << 20
	texts := array.NewStringBuilder(memory.DefaultAllocator)
	for range size / 128 {
		texts.Append(strings.Repeat("x", 120))
		texts.AppendNull()
	}
	var sliced []arrow.Record
	whole := newFloat64Record(size/32, 4)
	for row := int64(0); row < whole.NumRows(); row += 8192 {
		sliced = append(sliced, whole.NewSlice(row, row+8192))
	}
	for name, all := range map[string][]arrow.Record{
		"narrow": slices.Repeat([]arrow.Record{newFloat64Record(1<<15, 4)}, 64),
		"wide":   {newFloat64Record(size/8/256, 256)},
		"sliced": sliced,
		"text":   {recordFromArrays(nil, texts.NewArray())},
	} {
		var table *shards.Table
		onHeap := bytesAllocatedBy(func() { table = must(records.Open(all, shards.Options{Nulls: true})) })
		factor := float64(int64(onHeap)+table.Bytes()) / size // the table itself is outside the heap
		if t.Logf("%s: %.2f", name, factor); factor > 1.5 {
			t.Errorf("%s: Open has allocated %.2f times the size of its data, want at most 1.5", name, factor)
		}
		table.Close()
	}
}

func TestToBatchCachesSchemaAnalysis(t *testing.T) {
	for _, opts := range []shards.Options{{}, {Matrices: map[string][]string{"x": nil}, Nulls: true}} {
		must(records.ToBatch(newFloat64Record(64, 300), opts)).Release()
		record := newFloat64Record(64, 300)
		planned := bytesAllocatedBy(func() { must(records.ToBatch(record, opts)).Release() })
		unplanned := bytesAllocatedBy(func() { must(records.ReadAsTable(record, opts)).Release() })
		if 5*planned > unplanned {
			t.Errorf("ToBatch allocates %d bytes with a plan and %d without, want at most a fifth", planned, unplanned)
		}
	}
}

func BenchmarkToBatch(b *testing.B) {
	record := newFloat64Record(64, 300)
	for name, convert := range map[string]func(arrow.Record, shards.Options) (*batch.Batch, error){"planned": records.ToBatch, "unplanned": records.ReadAsTable} {
		b.Run(name, func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				must(convert(record, shards.Options{})).Release()
			}
		})
	}
}

func TestOpenIPCReturnsSameRowsAsOpen(t *testing.T) {
	opts := shards.Options{Nulls: true}
	all := []arrow.Record{labeledImageRecord()}
	for _, c := range testColumns {
		all = append(all, recordFromArrays(nil, arrayFromJSON(c.typ, c.rows)))
	}
	for _, record := range all {
		in := bytes.NewBuffer(append(encodeIPCStream(record.Schema(), record, record), "next"...))
		got := formatBatch(readAll(t, must(records.OpenIPC(iotest.OneByteReader(in), opts))), nil)
		if want := formatBatch(readAll(t, must(records.Open([]arrow.Record{record, record}, opts))), nil); got != want || in.String() != "next" {
			t.Errorf("%v: got\n%s, want\n%s; %q is unread", record.Schema(), got, want, in)
		}
		empty := must(records.OpenIPC(bytes.NewReader(encodeIPCStream(record.Schema())), opts))
		if empty.Len() != 0 || len(empty.Columns()) == 0 {
			t.Errorf("%v without records has %d rows and the columns %v", record.Schema(), empty.Len(), empty.Columns())
		}
		empty.Close()
	}
}

func TestOpenIPCFailsOnIncompleteStreams(t *testing.T) {
	stream, failure := encodeIPCStream(trees().Schema(), trees(), trees()), errors.New("the query has failed")
	for n := range stream {
		if _, err := records.OpenIPC(bytes.NewReader(stream[:n]), shards.Options{}); !errors.Is(err, io.ErrUnexpectedEOF) {
			t.Errorf("%d of %d bytes give the error %v", n, len(stream), err)
		}
		if _, err := records.OpenIPC(io.MultiReader(bytes.NewReader(stream[:n]), iotest.ErrReader(failure)), shards.Options{}); !errors.Is(err, failure) {
			t.Errorf("a failure after %d bytes gives the error %v", n, err)
		}
	}
	file := must(os.ReadFile(writeArrowFile(t, trees())))
	if _, err := records.OpenIPC(bytes.NewReader(file), shards.Options{}); !strings.Contains(fmt.Sprint(err), "shards.Open") {
		t.Errorf("a file gives the error %v", err)
	}
}
