package storage_test

import (
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"regexp"
	"strings"
	"sync"
	"testing"

	"github.com/klauspost/compress/zstd"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage"
)

// compressByExtension compresses text with gzip or zstd, depending on the extension of the file name. For any other
// extension, it returns text unchanged.
func compressByExtension(t *testing.T, name, text string) string {
	var b bytes.Buffer
	var w io.WriteCloser
	switch {
	case strings.HasSuffix(name, "gz"), strings.HasSuffix(name, ".gzip"):
		w = gzip.NewWriter(&b)
	case strings.HasSuffix(name, ".zst"):
		w, _ = zstd.NewWriter(&b) // only invalid options cause an error
	default:
		return text
	}
	_, err := io.WriteString(w, text)
	if err = errors.Join(err, w.Close()); err != nil {
		t.Fatal(err)
	}
	return b.String()
}

// filesWithContent returns a map from each of the space-separated file names to text, compressed according to the
// file's extension.
func filesWithContent(t *testing.T, text, names string) map[string]string {
	files := map[string]string{}
	for name := range strings.FieldsSeq(names) {
		files[name] = compressByExtension(t, name, text)
	}
	return files
}

// rowCounters contains a function for each API that reads a dataset: Open, OpenStream and Verify. Each function
// returns the number of rows at path.
var rowCounters = map[string]func(path string, opts storage.Options) (int, error){
	"table": func(path string, opts storage.Options) (int, error) {
		table, err := storage.Open(path, opts)
		if err != nil {
			return 0, err
		}
		defer table.Close()
		return table.Len(), nil
	},
	"stream": func(path string, opts storage.Options) (int, error) {
		s, err := storage.OpenStream(path, opts)
		if err != nil {
			return 0, err
		}
		defer s.Close()
		var names []string
		for _, f := range s.Files() {
			names = append(names, f.Name)
		}
		scanner := s.Scan(opts.Context, names, 0, storage.WindowLimit{})
		defer scanner.Close()
		w, err := scanner.Next()
		if err != nil {
			return 0, err
		}
		defer w.Close()
		if w.Gaps {
			return 0, errors.New("the window has gaps")
		}
		return w.Len(), nil
	},
	"verify": func(path string, opts storage.Options) (int, error) {
		v, err := storage.Verify(path, opts, nil, func(p storage.Problem) { opts.Warn("bad: " + p.String()) })
		return v.Rows, err
	},
}

// folderCase is a test case for checkFolders: the files in a directory, and the expected row count and messages.
type folderCase struct {
	files   map[string]string
	path    string // path to open, relative to the directory
	opts    storage.Options
	rows    int    // expected row count; 0 if an error is expected
	message string // regexp for the warnings and the error, with the directory removed; "" if none are expected
}

// checkFolders reads each case with every function in rowCounters, from a local directory and from a mock Hugging
// Face Hub, and checks the row count and the messages.
func checkFolders(t *testing.T, cases map[string]folderCase) {
	for name, c := range cases {
		t.Run(name, func(t *testing.T) {
			for _, root := range (discoveryCase{texts: c.files}).createDatasets(t) {
				for reader, read := range rowCounters {
					var mu sync.Mutex
					messages, opts := "", c.opts
					opts.Context, opts.Cache = t.Context(), t.TempDir()
					opts.Warn = func(message string) {
						mu.Lock()
						defer mu.Unlock()
						messages += message + "\n"
					}
					rows, err := read(root+"/"+c.path, opts)
					if err != nil {
						messages += err.Error()
					}
					messages = strings.ReplaceAll(messages, root, "")
					if rows != c.rows || (messages == "") != (c.message == "") || !regexp.MustCompile(c.message).MatchString(messages) {
						t.Errorf("%s of %s: got %d rows and %q, want %d and %q", reader, root, rows, messages, c.rows, c.message)
					}
				}
			}
		})
	}
}

const twoLines = `{"n": 1}` + "\n" + `{"n": 2}` + "\n"

func TestZeroByteCompressedFilesAreReported(t *testing.T) {
	withEmpty := func(empty, text, names string) map[string]string {
		files := filesWithContent(t, text, names)
		files[empty] = ""
		return files
	}
	lines := withEmpty("1.jsonl.zst", twoLines, "0.jsonl.zst 2.jsonl.zst")
	checkFolders(t, map[string]folderCase{
		"named":          {files: lines, path: "{0,2}.jsonl.zst", rows: 4},
		"another format": {files: withEmpty("1.parquet", twoLines, "0.jsonl"), rows: 2, message: "not read.*/1.parquet"},
		"not compressed": {files: withEmpty("1.jsonl", twoLines, "0.jsonl"), rows: 2},
		"no rows":        {files: withEmpty("_SUCCESS", twoLines, "0.jsonl.gz"), rows: 2},
	})
	refusalOf(t, writeFiles(t, t.TempDir(), lines), storage.Options{SkipBad: 1}, "1.jsonl.zst has 0 bytes")
	lines["3.jsonl.gz"] = compressByExtension(t, ".gz", "")
	var bad []string
	v, err := storage.Verify(writeFiles(t, t.TempDir(), lines), storage.Options{}, nil, func(p storage.Problem) { bad = append(bad, p.File) })
	if err != nil || v != (storage.Verified{Files: 4, Bad: 1, Rows: 4}) || !strings.HasSuffix(fmt.Sprint(bad), "/1.jsonl.zst]") {
		t.Errorf("Verify = %+v, bad files %q, error %v; want 4 files and 4 rows, with only 1.jsonl.zst bad", v, bad, err)
	}
}

// Opening a Zarr store, a Lance table or a similar directory causes an error, so that its metadata
// files are not silently read as rows.
func TestUnsupportedDirectoryLayoutsAreRecognized(t *testing.T) {
	const object, binary = "{\n\"a\": 1\n}", "\x01\x00\x02\x00\x03\x00\x04\x00"
	with := func(files map[string]string, text, names string) map[string]string {
		for name := range strings.FieldsSeq(names) {
			files[name] = text
		}
		return files
	}
	folder := func(objects, binaries string) map[string]string {
		return with(filesWithContent(t, object, objects), strings.Repeat(binary, 10), binaries)
	}
	zarr := folder("zarr.json x/zarr.json", "x/c/0/0 x/c/1/0")
	litdata := folder("index.json", "chunk-0-0.bin")
	checkFolders(t, map[string]folderCase{
		"zarr 3":         {files: zarr, message: "contains a Zarr store, whose files .such as /x/zarr.json"},
		"zarr, named":    {files: zarr, path: "zarr.json", rows: 1},
		"zarr 2":         {files: folder(".zgroup x/.zarray", "x/0.0 x/1.0"), message: "contains a Zarr store"},
		"lance":          {files: folder("", "data/a.lance _versions/1.manifest"), message: "contains a Lance table"},
		"litdata":        {files: litdata, message: "contains a litdata directory"},
		"litdata tokens": {files: litdata, opts: storage.Options{Tokens: 20, TokenType: batch.Uint16, Split: "*"}, rows: 2},
		"tfds":           {files: folder("a/1.0/dataset_info.json a/1.0/features.json", "a/1.0/a.array_record-00000-of-00001"), message: "contains a TFDS directory"},
		"model":          {files: folder("config.json generation_config.json tokenizer.json", "model.safetensors"), message: "contains a model"},
		"pickled model":  {files: folder("config.json", "pytorch_model.bin"), message: "contains a model"},
		"beside rows":    {files: with(folder("tokens/tokenizer.json", ""), `[{"a": 2}]`, "data/0.json"), rows: 1},
		"unknown":        {files: folder("attributes.json", "0/0"), rows: 1, message: "some files are not read"},
		"no marker":      {files: folder("vocab.json my_config.json features.json", ""), rows: 3},
	})
}

func TestFilesWithUnrelatedSchemasAreReported(t *testing.T) {
	const document, attributes = `{"id": "a", "source": "s", "text": "t"}`, `{"id": "a", "source": "s", "attributes": {"x": 1}}`
	const warning = "seem to belong to different tables"
	type score struct {
		ID    string  `parquet:"id"`
		Score float64 `parquet:"score"`
	}
	type text struct {
		ID   string `parquet:"id"`
		Text string `parquet:"text"`
	}
	jsonl := func(rows ...string) map[string]string {
		files := map[string]string{}
		for i, row := range rows {
			files[fmt.Sprint(i, ".jsonl")] = row + "\n"
		}
		return files
	}
	onlyID := storage.Options{Columns: []string{"id"}}
	checkFolders(t, map[string]folderCase{
		"parquet":       {files: map[string]string{"0.parquet": encodeParquet(t, text{"a", "t"}), "1.parquet": encodeParquet(t, score{"a", 1})}, opts: onlyID, rows: 2, message: warning},
		"keys between":  {files: jsonl(document, `{"id": "a"}`, attributes), opts: onlyID, rows: 3, message: warning},
		"one more":      {files: jsonl(`{"id": 1}`, `{"id": 1, "a": 2}`, `{"id": 1, "a": 2, "b": 3}`), opts: onlyID, rows: 3},
		"one each":      {files: jsonl(`{"id": 1, "text": "t", "a": 2}`, `{"id": 1, "text": "t", "b": 3, "c": 4}`), opts: onlyID, rows: 2},
		"many numbers":  {files: jsonl(`{"id": 1, "x": 1, "y": 1, "a": 2}`, `{"id": 1, "x": 1, "y": 1, "b": 3}`), opts: onlyID, rows: 2},
		"sensors":       {files: jsonl(`{"time": 1, "id": 1, "temp": 2.5, "battery": 3}`, `{"time": 1, "id": 1, "temp": 2.5, "rssi": 3}`), opts: storage.Options{Columns: []string{"id", "temp"}}, rows: 2},
		"a label":       {files: jsonl(`{"id": 1, "label": 1, "width": 3, "height": 3}`, `{"id": 1, "label": 1, "score": 0.5, "by": "x"}`), opts: storage.Options{Columns: []string{"id", "label"}}, rows: 2},
		"only a year":   {files: jsonl(`{"id": 1, "year": 1, "a": 1, "b": 1, "c": 1}`, `{"id": 1, "year": 1, "x": 1, "y": 1, "z": 1}`), opts: storage.Options{Columns: []string{"id", "year"}}, rows: 2, message: warning},
		"other members": {files: jsonl(`{"id": 1, "o": {"a": 2}}`, `{"id": 1, "o": {"b": 3}}`), opts: onlyID, rows: 2},
	})
	checkWarning(t, writeFiles(t, t.TempDir(), jsonl(document, attributes)), storage.Options{Nulls: true}, 2, warning)
	checkWarning(t, writeFiles(t, t.TempDir(), jsonl(document, attributes)), storage.Options{Nulls: true, Columns: []string{"text"}}, 2, warning)
	sparse := jsonl(`{"id": 1, "a": 1}`, `{"id": 1, "b": 1}`, `{"id": 1, "a": 1, "b": 1}`)
	checkWarning(t, writeFiles(t, t.TempDir(), sparse), storage.Options{Nulls: true}, 3, "")
}
