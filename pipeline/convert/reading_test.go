package convert

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/apache/arrow/go/v15/arrow"
	"github.com/apache/arrow/go/v15/arrow/array"
	"github.com/apache/arrow/go/v15/arrow/ipc"
	"github.com/apache/arrow/go/v15/arrow/memory"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/mirror"
	"github.com/shardfeed/shardfeed/internal/handle"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/testsupport/needs"
	"github.com/shardfeed/shardfeed/shards"
)

const typedRows, textBytes = 12, 20000

// writeTypedDataset writes an Arrow file with a variety of column types, including decimals, lists and structs, and
// converts it to three shards. It returns the paths of the file and the shard directory.
func writeTypedDataset(t *testing.T) (source, dir string) {
	t.Setenv("SHARDFEED_CACHE", t.TempDir())
	field := func(name string, typ arrow.DataType) arrow.Field {
		return arrow.Field{Name: name, Type: typ, Nullable: true}
	}
	numbers, texts := arrow.ListOf(arrow.PrimitiveTypes.Int32), arrow.ListOf(arrow.BinaryTypes.String)
	schema := arrow.NewSchema([]arrow.Field{
		field("tags", texts),
		field("n", arrow.PrimitiveTypes.Int64),
		field("price", &arrow.Decimal128Type{Precision: 9, Scale: 2}),
		field("text", arrow.BinaryTypes.String),
		field("mask", arrow.ListOf(arrow.PrimitiveTypes.Uint8)),
		field("ids", numbers),
		field("meta", arrow.StructOf(field("ids", numbers), field("names", texts))),
		field("at", arrow.FixedWidthTypes.Duration_ms),
	}, nil)
	var rows []string
	for i := range typedRows {
		price := fmt.Sprintf(`"%d.25"`, i)
		if i == 5 {
			price = "null"
		}
		const row = `{"tags":["a","%d"],"n":%[1]d,"price":%s,"text":"%s","mask":[%s1],"ids":[%[1]d,2,3],"meta":{"ids":[7,%[1]d],"names":["x"]},"at":%[1]d}`
		rows = append(rows, fmt.Sprintf(row, i, price, strings.Repeat("x", textBytes), strings.Repeat("0,", i%3)))
	}
	record, _, err := array.RecordFromJSON(memory.DefaultAllocator, schema, strings.NewReader("["+strings.Join(rows, ",")+"]"))
	must(t, err)
	source, dir = filepath.Join(t.TempDir(), "rows.arrow"), filepath.Join(t.TempDir(), "out")
	f, err := os.Create(source)
	must(t, err)
	defer f.Close()
	w, err := ipc.NewFileWriter(f, ipc.WithSchema(schema))
	must(t, err)
	must(t, w.Write(record))
	must(t, w.Close())
	_, err = Write(t.Context(), openTable(t, source, shards.Options{Nulls: true}), dir, Options{Rows: typedRows / 3})
	must(t, err)
	return source, dir
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func openTable(t *testing.T, path string, opts shards.Options) *shards.Table {
	t.Helper()
	return openStorage(t, path, mirror.To[storage.Options](opts))
}

// openStorage is openTable with the options that only the command can set.
func openStorage(t *testing.T, path string, opts storage.Options) *shards.Table {
	t.Helper()
	table, err := storage.Open(path, opts)
	must(t, err)
	t.Cleanup(func() { table.Close() })
	return handle.WithTable(new(shards.Table), table)
}

func storageOf(table *shards.Table) *storage.Table { return handle.MustTable[*storage.Table](table) }

// formatBatch reads a fixed batch from table, and formats the schema and the batch as a string for comparison.
func formatBatch(t *testing.T, table *shards.Table) string {
	t.Helper()
	b, err := table.Read(t.Context(), batch.Step{Samples: []int{11, 5, 6, 0}})
	must(t, err)
	defer b.Release()
	text := fmt.Sprintln(table.Columns(), storageOf(table).Paths(), b.Nulls)
	for _, f := range b.Layout.Fields() {
		c := b.Column(f.Name)
		text += fmt.Sprintln(f, c.Offsets, c.Data[:min(len(c.Data), 400)])
	}
	return text
}

func TestConvertedBatchesMatchSource(t *testing.T) {
	source, dir := writeTypedDataset(t)
	_, _, url := startFakeS3(t)
	_, err := Write(t.Context(), openTable(t, source, shards.Options{Nulls: true}), url, Options{Rows: typedRows / 3})
	must(t, err)
	index := filepath.Join(t.TempDir(), "rows.index")
	_, err = shards.WriteIndex(dir, index, shards.IndexOptions{})
	must(t, err)
	both := []string{"ids", "meta.ids"}
	for name, opts := range map[string]storage.Options{
		"lists":        {Nulls: true, Lists: []string{"*"}},
		"pad":          {Nulls: true, Pad: map[string]float64{"ids": 0, "meta.ids": 9, "mask": 4}},
		"max length":   {Fill: map[string]float64{"price": -1}, MaxLength: 1},
		"only decoded": {Columns: []string{"price", "tags"}, Fill: map[string]float64{"*": 2}},
		"only mapped":  {Columns: both, Lists: both, MaxLength: 2},
		"struct":       {Columns: []string{"meta", "n"}, MaxLength: 1},
		"matrix":       {Columns: []string{"x", "at"}, Matrices: map[string][]string{"x": {"n", "price"}}, Fill: map[string]float64{"price": 3, "n": 0}},
		"whole fields": {Columns: []string{"meta.names", "meta.ids", "tags", "price"}, Whole: true, Nulls: true},
	} {
		want := formatBatch(t, openStorage(t, source, opts))
		for _, path := range []string{dir, url, index} {
			table := openStorage(t, path, opts)
			if got := formatBatch(t, table); got != want {
				t.Errorf("%s: %s has\n%s\nwant\n%s", name, path, got, want)
			}
			if got := table.Rows(); !slices.Equal(got, []int{4, 4, 4}) {
				t.Errorf("%s: %s has shards of %v rows", name, path, got)
			}
		}
	}
}

// TestMaxLengthOnFixedShapeColumn checks that MaxLength truncates a fixed-shape column only if the column is
// explicitly listed in Pad.
func TestMaxLengthOnFixedShapeColumn(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "out")
	w, err := shards.Create(dir, shards.WriterConfig{})
	must(t, err)
	must(t, w.Write(batch.Values("fixed", []int32{1, 2, 3, 4, 5, 6}, 3), batch.Ragged("ragged", [][]int32{{1}, {2}})))
	must(t, w.Close())
	for want, pad := range map[string]map[string]float64{"[1 2 3 4 5 6]": nil, "[1 2 4 5]": {"fixed": 0}} {
		b, err := openTable(t, dir, shards.Options{MaxLength: 2, Pad: pad}).Read(t.Context(), batch.Step{Samples: []int{0, 1}})
		must(t, err)
		if got := fmt.Sprint(batch.View[int32](b.Column("fixed"))); got != want {
			t.Errorf("with Pad %v: got %s, want %s", pad, got, want)
		}
	}
}

// totalArrowFileSize returns the total size in bytes of the .arrow files under dir.
func totalArrowFileSize(t *testing.T, dir string) (size int64) {
	must(t, filepath.WalkDir(dir, func(name string, entry fs.DirEntry, err error) error {
		if err != nil || filepath.Ext(name) != ".arrow" {
			return err
		}
		info, err := entry.Info()
		if err == nil {
			size += info.Size()
		}
		return err
	}))
	return size
}

// TestOnlyDecodedColumnsAreCached checks that columns that can be memory-mapped from the shards use no cache space,
// even when they are read together with columns that must be decoded.
func TestOnlyDecodedColumnsAreCached(t *testing.T) {
	_, dir := writeTypedDataset(t)
	cache := t.TempDir()
	formatBatch(t, openTable(t, dir, shards.Options{Cache: cache, Columns: []string{"text", "meta.ids", "at"}}))
	if size := totalArrowFileSize(t, cache); size > 0 {
		t.Errorf("the cache has %d bytes for plain columns", size)
	}
	table := openTable(t, dir, shards.Options{Cache: cache, Nulls: true, Checksums: true})
	formatBatch(t, table)
	if size := totalArrowFileSize(t, cache); size == 0 || size > textBytes {
		t.Errorf("the cache has %d bytes for three small columns", size)
	}
	must(t, table.Verify(t.Context()))
	tags, err := table.Lengths("tags")
	must(t, err)
	masks, err := storageOf(table).LengthsIn(t.Context(), "mask", 3, 6)
	must(t, err)
	units := storageOf(table).Traits().Units
	file, row, err := storageOf(table).Locate(6)
	must(t, err)
	got := fmt.Sprint(tags[9:11], masks, units, table.Nulls(), table.Null(2, 5), " ", filepath.Base(file), " ", row)
	if want := "[9 10] [1 2 3] map[at:1ms] [0 0 1 0 0 0 0 0 0] true part-00001.arrow 2"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestOpenConvertedShardsRejectsInvalidOptions(t *testing.T) {
	_, dir := writeTypedDataset(t)
	for want, opts := range map[string]shards.Options{
		`column "price": found 1 null`:                          {},
		"requires a column of variable-length":                  {Columns: []string{"n", "tags"}, MaxLength: 2},
		`column "tags", which does not contain variable-length`: {Nulls: true, Pad: map[string]float64{"tags": 0}},
		`not read: ["typo"]`:                                    {Nulls: true, Fill: map[string]float64{"typo": 0}},
		`no column "typo"`:                                      {Columns: []string{"tags", "typo"}},
	} {
		_, err := shards.Open(dir, opts)
		checkErrorContains(t, err, want)
	}
}

func TestDamageToConvertedShardsIsDetected(t *testing.T) {
	_, dir := writeTypedDataset(t)
	problems := func() (all []string) {
		_, err := shards.Verify(dir, nil, func(p shards.Problem) { all = append(all, p.String()) })
		must(t, err)
		return all
	}
	if got := problems(); got != nil {
		t.Fatalf("Verify reported problems in intact shards: %q", got)
	}
	name := filepath.Join(dir, "part-00001.arrow")
	content, err := os.ReadFile(name)
	must(t, err)
	content[len(content)/2] ^= 1
	must(t, os.WriteFile(name, content, 0o666))
	_, err = shards.Open(dir, shards.Options{Nulls: true, Checksums: true})
	checkErrorContains(t, err, "part-00001.arrow: file is corrupt")
	if got := problems(); len(got) != 1 || !strings.Contains(got[0], "file is corrupt") {
		t.Errorf("Verify reports %q", got)
	}

	t.Run("truncated while open", func(t *testing.T) {
		needs.ChangingOpenFiles(t)
		table := openTable(t, dir, shards.Options{Nulls: true})
		must(t, os.Truncate(name, 100))
		_, err := table.Read(t.Context(), batch.Step{Samples: []int{6}})
		checkErrorContains(t, err, "truncated")
	})
	must(t, os.Truncate(name, 100))
	_, err = shards.Open(dir, shards.Options{Nulls: true})
	checkErrorContains(t, err, "part-00001.arrow")

	must(t, os.Remove(name))
	table := openTable(t, dir, shards.Options{Columns: []string{"tags", "n"}, SkipBad: 4, Warn: func(string) {}})
	b, err := table.Read(t.Context(), batch.Step{Samples: []int{9}})
	must(t, err)
	if got := fmt.Sprint(string(b.Column("tags").Data), batch.View[int64](b.Column("n"))); got != `["a","9"][9]` {
		t.Errorf("behind a lost shard, row 9 is %s", got)
	}
	_, err = table.Read(t.Context(), batch.Step{Samples: []int{5}})
	checkErrorContains(t, err, "part-00001.arrow")
}
