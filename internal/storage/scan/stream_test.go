package scan_test

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"reflect"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/parquet-go/parquet-go"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storage/write"
	"github.com/shardfeed/shardfeed/internal/storagetest/streamtest"
	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

// buildParquet decodes each JSON line in rows into a T, and returns the contents of a Parquet file with those rows.
func buildParquet[T any](t testing.TB, rows string, rowGroupSize int64) string {
	t.Helper()
	var b strings.Builder
	w := parquet.NewGenericWriter[T](&b, parquet.MaxRowsPerRowGroup(rowGroupSize))
	for line := range strings.Lines(rows) {
		var row T
		must(t, json.Unmarshal([]byte(line), &row))
		_, err := w.Write([]T{row})
		must(t, err)
	}
	must(t, w.Close())
	return b.String()
}

type document struct {
	ID   int64  `parquet:"id"`
	Text string `parquet:"text"`
}

// documentLines returns one JSON line for each ID in [first, end), with a text field of about 12 KB.
func documentLines(first, end int) string {
	return numberedLines(first, end, `{"id": #, "text": "# `+longText+`"}`)
}

// Streaming must return the same rows as shards.Open for a mix of empty files and files that span several blocks. The
// per-format conformance suites cover only small files.
func TestStreamLargeAndEmptyFiles(t *testing.T) {
	table := func(first, end int) string { return "id,text\n" + numberedLines(first, end, "#,"+longText) }
	var members []string
	for i := range largeFileRows {
		members = append(members, fmt.Sprint(i, ".txt"), longText, fmt.Sprint(i, ".json"), fmt.Sprintf(`{"n": %d}`, i))
	}
	list := "[" + strings.ReplaceAll(strings.TrimSpace(documentLines(0, largeFileRows)), "\n", ",\n") + "]"
	for name, files := range map[string][]string{
		"lines":   {"a.jsonl", "", "b.jsonl.gz", "", "c.jsonl.zst", documentLines(0, largeFileRows), "d.jsonl.zst", "", "e.jsonl.gz", documentLines(0, 3), "f.jsonl", "\n"},
		"list":    {"a.json", "[]", "b.json", list},
		"csv":     {"a.csv", "", "b.csv", table(0, 0), "c.csv.zst", table(0, largeFileRows), "d.csv", table(0, 2)},
		"text":    {"a.txt.gz", "", "b.txt", numberedLines(0, largeFileRows, "# "+longText), "c.txt", "\n\nlast"},
		"tar":     {"a.tar", buildTar(), "b.tar", buildTar(members...), "c.tar.gz", buildTar(members[:8]...)},
		"parquet": {"a.parquet", buildParquet[document](t, "", 1), "b.parquet", buildParquet[document](t, documentLines(0, largeFileRows), 40)},
	} {
		if testing.Short() && name != "parquet" { // only the Parquet reader starts goroutines for the race detector to check
			continue
		}
		t.Run(name, func(t *testing.T) {
			dir := writeFiles(t, files...)
			checkStreamMatchesTable(t, dir, storage.Options{}, 56)
			checkStreamMatchesTable(t, dir, storage.Options{Whole: true}, 100)
		})
	}
}

func TestStreamNestedParquetColumns(t *testing.T) {
	type nested struct {
		ID int64 `parquet:"id"`
		M  *struct {
			X float32 `parquet:"x"`
		} `parquet:"m,optional"`
		L []*int32  `parquet:"l,list"`
		T [][]int32 `parquet:"t,list"`
	}
	rows := numberedLines(0, 7, `{"id": #, "m": {"x": #.5}, "l": [#, null, 2], "t": [[#, 1], [2, 3]]}`) + `{"id": 7}` + "\n" + `{"id": 8, "l": [5]}`
	dir := writeFiles(t, "a.parquet", buildParquet[nested](t, rows, 4))
	for _, opts := range []storage.Options{
		{Nulls: true},
		{Whole: true, Nulls: true},
		{Fill: map[string]float64{"*": -1}, MaxLength: 2},
		{Fill: map[string]float64{"*": 0.5}, Columns: []string{"l"}},
		{Nulls: true, Matrices: map[string][]string{"x": {"m.x", "id"}}, Columns: []string{"l", "x"}},
	} {
		checkStreamMatchesTable(t, dir, opts, 3)
	}
}

func TestStreamReadsShardFiles(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "shards")
	w, err := write.Create(dir, write.WriterConfig{RowsPerShard: 3})
	must(t, err)
	must(t, w.Write(batch.Values("id", []int16{0, 1, 2, 3, 4}), batch.Ragged("tokens", [][]int32{{1}, {}, {2, 3}, {4}, {5, 6}}), batch.Values("pair", make([]float32, 10), 2)))
	must(t, w.Close())
	checkStreamMatchesTable(t, dir, storage.Options{}, 2)
	checkStreamMatchesTable(t, dir, storage.Options{Whole: true}, 2)
}

func TestStreamPartitionedDatasetWithSplits(t *testing.T) {
	var files []string
	for _, part := range []string{"1", "2", "3", "4", "5", "x"} { // only the last value forces the column type to string
		files = append(files, "train/part="+part+"/0.jsonl", numberedLines(0, 2, `{"id": #}`))
	}
	dir := writeFiles(t, append(files, "test/part=9/0.jsonl", `{"id": 1}`)...)
	checkStreamMatchesTable(t, dir, storage.Options{Split: "train"}, 5)
	s, _ := mustOpenStream(t, dir, storage.Options{Split: "train"})
	first := s.Files()[0]
	if want := (storage.StreamFile{Name: "train/part=1/0.jsonl", Bytes: 20}); first != want || s.Path(first.Name) != slashpath.Join(dir, want.Name) {
		t.Errorf("the first file is %v at %s, want %v", first, s.Path(first.Name), want)
	}
	checkErrorContains(t, openAndScan(t, dir, storage.Options{}), "train", "test")
}

func TestWindowReportsSourceFiles(t *testing.T) {
	const jpeg = "\xff\xd8\xff"
	for _, files := range [][]string{
		{"a.jsonl", `{"id": 1}`, "b.jsonl", `{"id": 2}`},
		{"cat/1.jpg", jpeg + "1", "dog/2.jpg", jpeg + "2"},
	} {
		dir := writeFiles(t, files...)
		s, _ := mustOpenStream(t, dir, storage.Options{})
		all, err := scanAll(t, s, 0)
		must(t, err)
		if want := []string{slashpath.Join(dir, files[0]), slashpath.Join(dir, files[2])}; !slices.Equal(all[0].Files, want) {
			t.Errorf("the rows are in %q, want %q", all[0].Files, want)
		}
	}
}

// With random row and byte limits, window sizes must depend only on the data, and not on the file format or
// Options.Whole.
func TestWindowSizesAreIndependentOfFormat(t *testing.T) {
	random := rand.New(rand.NewPCG(40, 1))
	for range 8 {
		var jsonl, columnar []string
		var sizes []int64
		for file := range 1 + random.IntN(4) {
			rows := `{"id": 0, "text": "first"}` + "\n"
			sizes = append(sizes, 13)
			for range random.IntN(12) {
				text := longText[:random.IntN(100)]
				rows += fmt.Sprintf(`{"id": %d, "text": %q}`+"\n", len(sizes), text)
				sizes = append(sizes, int64(8+len(text)))
			}
			jsonl = append(jsonl, fmt.Sprint(file, ".jsonl"), rows)
			columnar = append(columnar, fmt.Sprint(file, ".parquet"), buildParquet[document](t, rows, 1+random.Int64N(5)))
		}
		limit := storage.WindowLimit{Rows: random.IntN(9), Bytes: 1 + random.Int64N(400)}
		want, rows := []int64{0}, 0
		for _, size := range sizes {
			if last := want[len(want)-1]; last >= limit.Bytes || rows > 0 && rows == limit.Rows {
				want, rows = append(want, 0), 0
			}
			want[len(want)-1] += size
			rows++
		}
		for _, files := range [][]string{jsonl, columnar} {
			s, _ := mustOpenStream(t, writeFiles(t, files...), storage.Options{Whole: random.IntN(2) == 0})
			var got []int64
			for _, w := range streamtest.Resume(t, s, limit) {
				got = append(got, w.Size)
			}
			if !slices.Equal(got, want) {
				t.Fatalf("%s with %+v: the windows have %v bytes, want %v", files[0], limit, got, want)
			}
		}
	}
}

func TestScanIsIndependentOfGOMAXPROCS(t *testing.T) {
	rows := numberedLines(0, 100, `{"x": #, "text": "`+longText+`"}`) + numberedLines(0, 50, `{"x": "#", "text": "`+longText+`"}`)
	s, _ := mustOpenStream(t, writeFiles(t, "a.jsonl", rows), storage.Options{Whole: true})
	want := streamtest.Resume(t, s, storage.WindowLimit{Bytes: 700_000})
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	got, err := streamtest.Scan(t.Context(), s, streamtest.Names(s), storage.Span{}, storage.WindowLimit{Bytes: 700_000})
	if err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("Scan on one core returned error %v and row difference %v, want no error and the same windows as on several cores",
			err, streamtest.CheckEqual(streamtest.Join(got), streamtest.Join(want)))
	}
}

// If backslash-escaped quotes first appear late in a CSV file, the reader restarts from the beginning of the file. It
// must not return any row twice.
func TestCSVRestartDoesNotDuplicateRows(t *testing.T) {
	dir := writeFiles(t, "a.csv", "id,text\n"+numberedLines(0, largeFileRows, "#,"+longText)+numberedLines(largeFileRows, largeFileRows+5, `#,"say \"a, b\" twice"`))
	checkStreamMatchesTable(t, dir, storage.Options{}, 80)
}

func TestStreamRejectsInvalidDataAndOptions(t *testing.T) {
	var apart []string
	for _, ending := range []string{".txt", ".cls"} {
		for i := range largeFileRows {
			apart = append(apart, fmt.Sprint(i, ending), map[string]string{".txt": longText, ".cls": "1"}[ending])
		}
	}
	words := []string{"a.csv", "word\nx\ny\n"}
	for name, c := range map[string]struct {
		files []string
		opts  storage.Options
		want  []string
	}{
		"empty":            {[]string{"a.jsonl", "", "b.jsonl.gz", ""}, storage.Options{}, []string{"no rows"}},
		"no values":        {[]string{"a.jsonl", "{}\n{}\n"}, storage.Options{}, []string{"a.jsonl", "all rows are empty"}},
		"unknown column":   {words, storage.Options{Columns: []string{"wrod"}}, []string{"a.csv", `"wrod"`, `"word"`}},
		"categories":       {words, storage.Options{Types: map[string]string{"word": "category"}}, []string{`"word"`, "Options.Categories"}},
		"a new category":   {words, storage.Options{Categories: map[string][]string{"word": {"x"}}}, []string{"a.csv", `"y"`, "Options.Categories"}},
		"checksums":        {words, storage.Options{Checksums: true}, []string{"shardfeed verify"}},
		"unsorted archive": {[]string{"a.tar", buildTar(apart...)}, storage.Options{SkipBad: 9}, []string{"a.tar", "--sort=name"}},
		"irregular tar":    {[]string{"a.tar", buildTar("0.json", `{"a": 1}`, "1.json", `{"a": "x"}`)}, storage.Options{}, []string{"a.tar", "shardfeed index"}},
		"a null":           {[]string{"a.csv", "n,m\n1,1\n", "b.csv", "n,m\n2,2\n3,\n"}, storage.Options{}, []string{"b.csv", "row 1", `"m"`}},
		"a late fraction":  {[]string{"a.csv", "n,m\n1,1\n", "b.csv", "n,m\n3,\n"}, storage.Options{Fill: map[string]float64{"*": 0.5}}, []string{"b.csv", "Options.Types"}},
	} {
		t.Run(name, func(t *testing.T) {
			checkErrorContains(t, openAndScan(t, writeFiles(t, c.files...), c.opts), c.want...)
		})
	}
	s, _ := mustOpenStream(t, writeFiles(t, words...), storage.Options{SkipBad: 9})
	_, err := streamtest.Scan(t.Context(), s, []string{"a.csv"}, storage.Span{Row: 3}, storage.WindowLimit{})
	checkErrorContains(t, err, "a.csv has only 2 rows")
}

func TestFillTextIsAddedToCategories(t *testing.T) {
	dir := writeFiles(t, "a.csv", "word,n\n2,1\n,2\n", "b.csv", "word,n\nx,3\n")
	opts := storage.Options{Categories: map[string][]string{"word": {"x", "2"}}, FillText: map[string]string{"word": "none"}}
	checkStreamMatchesTable(t, dir, opts, 2)
	s, _ := mustOpenStream(t, dir, opts)
	if got := s.Head().Categories()["word"]; !slices.Equal(got, []string{"x", "2", "none"}) {
		t.Errorf("categories of column word = %q, want [x 2 none]", got)
	}
}

// A stream opened from an index uses the column types recorded there, instead of inferring them from the first rows.
func TestStreamUsesColumnTypesFromIndex(t *testing.T) {
	category := map[string]string{"c": "category"}
	for _, c := range []struct {
		files []string
		types map[string]string
	}{
		{[]string{"a.csv", "n,c\n1,y\n", "b.csv", "n,c,more\nword,x,2.5\n"}, category},
		{[]string{"a.jsonl", `{"n": 1, "m": {"a": 1}}`, "b.jsonl", `{"n": "word", "m": 3, "more": 2.5}`}, nil},
	} {
		index := filepath.Join(t.TempDir(), "data.index")
		opts, _ := withWarningLog(t, storage.Options{Nulls: true, Types: c.types})
		_, err := storage.WriteIndex(writeFiles(t, c.files...), index, storage.IndexOptions{Options: opts})
		must(t, err)
		checkStreamMatchesTable(t, index, storage.Options{Nulls: true}, 1)
		checkStreamMatchesTable(t, index, storage.Options{Nulls: true, Whole: true}, 1)
	}
}

// OpenStream must not warn that 10.jsonl sorts before 2.jsonl, because a stream shuffles its files anyway.
func TestStreamDoesNotWarnAboutFileOrder(t *testing.T) {
	var files []string
	for i := range 12 {
		files = append(files, fmt.Sprint(i, ".jsonl"), `{"id": 1}`)
	}
	if _, h := mustOpenStream(t, writeFiles(t, files...), storage.Options{}); h.warnings != nil {
		t.Errorf("opening the stream warned %q, want no warnings", h.warnings)
	}
}

// A stream must read files written before Arrow 0.15, whose end-of-stream marker is only 4 bytes long.
func TestStreamReadsLegacyArrowFormat(t *testing.T) {
	checkStreamMatchesTable(t, "../testdata/valid/legacy.arrow", storage.Options{Nulls: true}, 1000)
}
