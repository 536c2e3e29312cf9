package discovery_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storage/verify"
	"github.com/shardfeed/shardfeed/internal/storagetest"
)

const twoLines = `{"n": 1}` + "\n" + `{"n": 2}` + "\n"

func TestZeroByteCompressedFilesAreReported(t *testing.T) {
	withEmpty := func(empty, text, names string) map[string]string {
		files := storagetest.FilesWithContent(t, text, names)
		files[empty] = ""
		return files
	}
	lines := withEmpty("1.jsonl.zst", twoLines, "0.jsonl.zst 2.jsonl.zst")
	storagetest.CheckFolders(t, map[string]storagetest.FolderCase{
		"named":          {Files: lines, Path: "{0,2}.jsonl.zst", Rows: 4},
		"another format": {Files: withEmpty("1.parquet", twoLines, "0.jsonl"), Rows: 2, Message: "not read.*/1.parquet"},
		"not compressed": {Files: withEmpty("1.jsonl", twoLines, "0.jsonl"), Rows: 2},
		"no rows":        {Files: withEmpty("_SUCCESS", twoLines, "0.jsonl.gz"), Rows: 2},
	})
	refusalOf(t, storagetest.WriteFiles(t, t.TempDir(), lines), storage.Options{SkipBad: 1}, "1.jsonl.zst has 0 bytes")
	lines["3.jsonl.gz"] = storagetest.CompressByExtension(t, ".gz", "")
	var bad []string
	v, err := verify.Dataset(storagetest.WriteFiles(t, t.TempDir(), lines), storage.Options{}, nil, func(p verify.Problem) { bad = append(bad, p.File) })
	if err != nil || v != (verify.Totals{Files: 4, Bad: 1, Rows: 4}) || !strings.HasSuffix(fmt.Sprint(bad), "/1.jsonl.zst]") {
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
		return with(storagetest.FilesWithContent(t, object, objects), strings.Repeat(binary, 10), binaries)
	}
	zarr := folder("zarr.json x/zarr.json", "x/c/0/0 x/c/1/0")
	litdata := folder("index.json", "chunk-0-0.bin")
	storagetest.CheckFolders(t, map[string]storagetest.FolderCase{
		"zarr 3":         {Files: zarr, Message: "contains a Zarr store, whose files .such as /x/zarr.json"},
		"zarr, named":    {Files: zarr, Path: "zarr.json", Rows: 1},
		"zarr 2":         {Files: folder(".zgroup x/.zarray", "x/0.0 x/1.0"), Message: "contains a Zarr store"},
		"lance":          {Files: folder("", "data/a.lance _versions/1.manifest"), Message: "contains a Lance table"},
		"litdata":        {Files: litdata, Message: "contains a litdata directory"},
		"litdata tokens": {Files: litdata, Opts: storage.Options{Tokens: 20, TokenType: batch.Uint16, Split: "*"}, Rows: 2},
		"tfds":           {Files: folder("a/1.0/dataset_info.json a/1.0/features.json", "a/1.0/a.array_record-00000-of-00001"), Message: "contains a TFDS directory"},
		"model":          {Files: folder("config.json generation_config.json tokenizer.json", "model.safetensors"), Message: "contains a model"},
		"pickled model":  {Files: folder("config.json", "pytorch_model.bin"), Message: "contains a model"},
		"beside rows":    {Files: with(folder("tokens/tokenizer.json", ""), `[{"a": 2}]`, "data/0.json"), Rows: 1},
		"unknown":        {Files: folder("attributes.json", "0/0"), Rows: 1, Message: "some files are not read"},
		"no marker":      {Files: folder("vocab.json my_config.json features.json", ""), Rows: 3},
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
	storagetest.CheckFolders(t, map[string]storagetest.FolderCase{
		"parquet":       {Files: map[string]string{"0.parquet": storagetest.EncodeParquet(t, text{"a", "t"}), "1.parquet": storagetest.EncodeParquet(t, score{"a", 1})}, Opts: onlyID, Rows: 2, Message: warning},
		"keys between":  {Files: jsonl(document, `{"id": "a"}`, attributes), Opts: onlyID, Rows: 3, Message: warning},
		"one more":      {Files: jsonl(`{"id": 1}`, `{"id": 1, "a": 2}`, `{"id": 1, "a": 2, "b": 3}`), Opts: onlyID, Rows: 3},
		"one each":      {Files: jsonl(`{"id": 1, "text": "t", "a": 2}`, `{"id": 1, "text": "t", "b": 3, "c": 4}`), Opts: onlyID, Rows: 2},
		"many numbers":  {Files: jsonl(`{"id": 1, "x": 1, "y": 1, "a": 2}`, `{"id": 1, "x": 1, "y": 1, "b": 3}`), Opts: onlyID, Rows: 2},
		"sensors":       {Files: jsonl(`{"time": 1, "id": 1, "temp": 2.5, "battery": 3}`, `{"time": 1, "id": 1, "temp": 2.5, "rssi": 3}`), Opts: storage.Options{Columns: []string{"id", "temp"}}, Rows: 2},
		"a label":       {Files: jsonl(`{"id": 1, "label": 1, "width": 3, "height": 3}`, `{"id": 1, "label": 1, "score": 0.5, "by": "x"}`), Opts: storage.Options{Columns: []string{"id", "label"}}, Rows: 2},
		"only a year":   {Files: jsonl(`{"id": 1, "year": 1, "a": 1, "b": 1, "c": 1}`, `{"id": 1, "year": 1, "x": 1, "y": 1, "z": 1}`), Opts: storage.Options{Columns: []string{"id", "year"}}, Rows: 2, Message: warning},
		"other members": {Files: jsonl(`{"id": 1, "o": {"a": 2}}`, `{"id": 1, "o": {"b": 3}}`), Opts: onlyID, Rows: 2},
	})
	storagetest.CheckWarning(t, storagetest.WriteFiles(t, t.TempDir(), jsonl(document, attributes)), storage.Options{Nulls: true}, 2, warning)
	storagetest.CheckWarning(t, storagetest.WriteFiles(t, t.TempDir(), jsonl(document, attributes)), storage.Options{Nulls: true, Columns: []string{"text"}}, 2, warning)
	sparse := jsonl(`{"id": 1, "a": 1}`, `{"id": 1, "b": 1}`, `{"id": 1, "a": 1, "b": 1}`)
	storagetest.CheckWarning(t, storagetest.WriteFiles(t, t.TempDir(), sparse), storage.Options{Nulls: true}, 3, "")
}
