package tables_test

import (
	"archive/zip"
	"bytes"
	"compress/gzip"
	"compress/zlib"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/klauspost/compress/zstd"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storagetest"
	"github.com/shardfeed/shardfeed/internal/testsupport/long"
)

// truncationCase describes a valid dataset and the file in it that the test truncates.
type truncationCase struct {
	name, content string            // name and complete content of the file to truncate
	otherFiles    map[string]string // other files in the same directory
	opts          storage.Options
	// isValidPrefix reports whether a prefix of the file is itself a valid file, which makes the truncation
	// undetectable.
	isValidPrefix func(start string) bool
}

// readFormatTestdata returns the content of the named file in internal/storage/format/testdata.
func readFormatTestdata(t *testing.T, name string) string {
	content, err := os.ReadFile(filepath.Join("../../storage/format/testdata", name))
	if err != nil {
		t.Fatal(err)
	}
	return string(content)
}

// compressString compresses content with the given method: "gzip", "zlib", "zstd" or "zip".
func compressString(t *testing.T, method, content string) string {
	var out bytes.Buffer
	var w io.WriteCloser
	switch method {
	case "gzip":
		w = gzip.NewWriter(&out)
	case "zlib":
		w = zlib.NewWriter(&out)
	case "zstd":
		w, _ = zstd.NewWriter(&out) // only invalid options cause an error
	case "zip":
		archive := zip.NewWriter(&out)
		member, _ := archive.Create("cat/0.wav") // Close returns the error
		w = struct {
			io.Writer
			io.Closer
		}{member, archive}
	}
	if _, err := io.WriteString(w, content); err != nil {
		t.Fatal(err)
	}
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	return out.String()
}

// truncationCases returns the test cases for truncated files in each format, including compressed variants.
func truncationCases(t *testing.T) []truncationCase {
	sample := func(name string) string { return readFormatTestdata(t, name) }
	shard, err := os.ReadFile(filepath.Join(storagetest.NewImageTable(20).Write(t, 20, 5), "part-00000.arrow"))
	if err != nil {
		t.Fatal(err)
	}
	stream := sample("../../testdata/huggingface/splits/train/data-00000-of-00001.arrow")
	lastLine := func(start string) string { return start[strings.LastIndexByte(start, '\n')+1:] }
	isInHeader := func(start string) bool { return !strings.Contains(start, "\n") }
	tokens := storage.Options{Tokens: 2, TokenType: batch.Uint16}
	cases := []truncationCase{
		{name: "a.parquet", content: sample("deltas.parquet")},
		{name: "a.arrow", content: string(shard)},
		{name: "stream.arrow", content: stream},
		{name: "a.feather", content: sample("table.feather")},
		{name: "polars.arrow", content: sample("polars.arrow")},
		{name: "a.npy", content: sample("x.npy")},
		{name: "a.npz", content: sample("arrays.npz")},
		{name: "a.zip", content: compressString(t, "zip", "RIFF a sound")},
		{name: "values.idx", content: sample("values.idx")},
		{
			name: "train-labels-idx1-ubyte", content: sample("idx/train-labels-idx1-ubyte"),
			otherFiles: map[string]string{"train-images-idx3-ubyte.gz": sample("idx/train-images-idx3-ubyte.gz")},
		},
		{name: "a.tfrecord", content: sample("tfrecord/train.tfrecord-00000-of-00001")},
		{name: "a.tar", content: trimTarPadding(sample("webdataset/train-0.tar"))},
		{name: "shard.00000.mds", content: sample("mds/plain/shard.00000.mds"), otherFiles: map[string]string{"index.json": sample("mds/plain/index.json")}},
		{name: "index.json", content: strings.TrimSpace(sample("mds/plain/index.json")), otherFiles: map[string]string{"shard.00000.mds": sample("mds/plain/shard.00000.mds")}},
		{
			name: "shard.00000.mds.zstd", content: sample("mds/zstd/shard.00000.mds.zstd"),
			otherFiles: map[string]string{"index.json": sample("mds/zstd/index.json"), "shard.00001.mds.zstd": sample("mds/zstd/shard.00001.mds.zstd")},
		},
		{name: "megatron.bin", content: sample("tokens/megatron.bin"), otherFiles: map[string]string{"megatron.idx": sample("tokens/megatron.idx")}, opts: storage.Options{Documents: true}},
		{name: "megatron.idx", content: sample("tokens/megatron.idx"), otherFiles: map[string]string{"megatron.bin": sample("tokens/megatron.bin")}, opts: storage.Options{Documents: true}},
		{name: "gpt2.bin", content: sample("tokens/gpt2.bin"), opts: storage.Options{Tokens: 2}},
		{name: "raw.bin", content: strings.Repeat("\x01\x02", 50), opts: tokens, isValidPrefix: func(start string) bool { return len(start)%2 == 0 }},
		{name: "list.json", content: "[" + strings.Repeat(`{"a": 1.5, "b": "été", "c": [true]},`+"\n", 9) + `{"a": 2, "b": "", "c": []}]`},
		{name: "columns.json", content: `{"a": [1, 2, 3, 4, 5, 6], "b": ["u", "v", "w", "x", "y", "z"]}`, opts: storage.Options{Orient: "columns"}},
		{
			name: "a.jsonl", content: strings.Repeat(`{"a": -1.5e3, "b": "été \u00e9", "c": [true, false]}`+"\n", 10),
			isValidPrefix: func(start string) bool { return strings.HasSuffix(strings.TrimSpace(start), "}") },
		},
		{
			name: "a.csv", content: "text,n,label\n" + strings.Repeat("un été,12,1\n", 10),
			isValidPrefix: func(start string) bool {
				return isInHeader(start) || lastLine(start) == "" || strings.Count(lastLine(start), ",") == 2
			},
		},
		{
			name: "quoted.csv", content: "n,text\n" + strings.Repeat("1,\"some, words\nand more\"\n", 10),
			isValidPrefix: func(start string) bool {
				isInQuotes := strings.Count(start, `"`)%2 == 1
				return !isInQuotes && lastLine(start) != "1"
			},
		},
		{
			name: "a.txt", content: strings.Repeat("日本語の文。\n", 10),
			isValidPrefix: func(start string) bool { return strings.ToValidUTF8(start, "") == start },
		},
	}
	for _, c := range cases {
		switch c.name {
		case "a.tfrecord":
			cases = append(cases, truncationCase{name: "zlib.tfrecord", content: compressString(t, "zlib", c.content)})
			cases = append(cases, truncationCase{name: "gzip.tfrecord", content: compressString(t, "gzip", c.content)})
		case "a.parquet", "a.feather", "a.npy", "values.idx", "a.tar", "raw.bin", "list.json", "a.jsonl", "a.csv", "a.txt":
		default:
			continue
		}
		cases = append(cases, truncationCase{name: c.name + ".gz", content: compressString(t, "gzip", c.content), opts: c.opts})
		cases = append(cases, truncationCase{name: c.name + ".zst", content: compressString(t, "zstd", c.content), opts: c.opts})
	}
	for _, c := range cases { // add cases in which an intact first file determines the format
		if c.otherFiles == nil && strings.HasPrefix(c.name, "a.") {
			c.otherFiles = map[string]string{"a_0" + c.name[1:]: c.content}
			c.name = "a_1" + c.name[1:]
			cases = append(cases, c)
		}
	}
	return cases
}

// trimTarPadding removes the zero padding after a tar archive's end marker, because truncating the padding loses no
// data.
func trimTarPadding(archive string) string {
	const block = 512
	used := len(strings.TrimRight(archive, "\x00"))
	return archive[:(used+block-1)/block*block+2*block]
}

// readTableOrStream reads all rows at path, with OpenStream if streamed is true and with Open otherwise. It returns
// the warnings and any error.
func readTableOrStream(t *testing.T, path string, opts storage.Options, streamed bool) (warnings []string, err error) {
	opts.Nulls = true
	if !streamed {
		_, warnings, err = storagetest.ReadAllWithWarnings(t, path, opts)
		return warnings, err
	}
	var mu sync.Mutex
	opts.Cache = t.TempDir()
	opts.Warn = func(message string) {
		mu.Lock()
		defer mu.Unlock()
		warnings = append(warnings, message)
	}
	stream, err := storage.OpenStream(path, opts)
	if err != nil {
		return warnings, err
	}
	defer stream.Close()
	var names []string
	for _, file := range stream.Files() {
		names = append(names, file.Name)
	}
	scanner := stream.Scan(t.Context(), names, 0, storage.WindowLimit{})
	defer scanner.Close()
	for {
		window, err := scanner.Next()
		if err == io.EOF {
			return warnings, nil
		} else if err != nil {
			return warnings, err
		}
		window.Close()
	}
}

func TestEveryFormatReportsTruncation(t *testing.T) {
	for _, c := range truncationCases(t) {
		t.Run(c.name, func(t *testing.T) {
			size := len(c.content)
			cuts := []int{4, 7, 11, 30, size / 7, size / 3, size/2 + 3, size * 4 / 5, size - 9, size - 1}
			cuts = long.Pick(t, storagetest.SubsampleUnlessLong(t, cuts), []int{11, size / 3})
			for _, at := range append([]int{size}, cuts...) {
				if at < 4 || at > size { // a prefix shorter than a magic number cannot be recognized
					continue
				}
				start := c.content[:at]
				if at < size && c.isValidPrefix != nil && c.isValidPrefix(start) {
					continue
				}
				dir := storagetest.WriteFiles(t, storagetest.WriteFiles(t, t.TempDir(), c.otherFiles), map[string]string{c.name: start})
				for _, streamed := range []bool{false, true} {
					warnings, err := readTableOrStream(t, dir, c.opts, streamed)
					said := strings.ReplaceAll(fmt.Sprint(warnings, err), dir, "DIR")
					isReported := strings.Contains(said, "truncated") && strings.Contains(said, c.name)
					if at == size && (err != nil || isReported) {
						t.Fatalf("the whole file (streamed: %v) gives %s", streamed, said)
					} else if at < size && !isReported {
						t.Errorf("%d of %d bytes (streamed: %v) give %s; want the file's name and the word truncated", at, size, streamed, said)
					}
				}
			}
		})
	}
}
