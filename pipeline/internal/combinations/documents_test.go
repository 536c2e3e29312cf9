package combinations

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"image"
	"image/png"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/parquet-go/parquet-go"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/shards"
)

// This file defines the rows, and stores them. Row r of leaf l has the id 100(l+1)+r, and its token k is 100·id+k+1. So
// every value in a batch shows where it came from.

// leafFiles contains the number of rows in each file of each leaf.
var leafFiles = [][]int{{1}, {2}, {3}, {2, 2}, {5}, {3, 1, 3}, {4, 4, 1}, {6, 5}, {4, 4, 4, 1}, {2, 9, 2, 5}, {7, 7, 7, 3}, {5, 5, 5, 5, 5, 5, 5, 2}}

const perPass = 1_000_000 // a stream's transform adds this to the tokens in each pass

const maxTokens = 9

// isCorruptImage reports whether a document's image is corrupt in a leaf of the kind "imagesbad". The first image and all
// sizes are as in the intact leaf.
func isCorruptImage(id int) bool { return id%100 > 0 && isBad(id, 4) }

type doc struct {
	ID     int64   `json:"id" parquet:"id"`
	Tokens []int64 `json:"input_ids" parquet:"input_ids,list"`
	Opt    *int64  `json:"opt" parquet:"opt,optional"`
}

func hash(id int) int { return int(uint32(id) * 2654435761 >> 13) }

// isBad reports whether the row is among the about one in oneIn that fail.
func isBad(id, oneIn int) bool { return oneIn > 0 && hash(id+7*oneIn)%oneIn == 0 }

func document(id int) doc {
	d := doc{ID: int64(id), Tokens: []int64{}}
	if id%100%7 != 4 { // some documents are empty
		for k := range 1 + hash(id)%maxTokens {
			d.Tokens = append(d.Tokens, int64(100*id+k+1))
		}
	}
	if id%100%3 != 1 {
		d.Opt = new(int64(id))
	}
	return d
}

func leafIDs(leaf int) (ids []int) {
	for _, n := range leafFiles[leaf] {
		for range n {
			ids = append(ids, 100*(leaf+1)+len(ids))
		}
	}
	return ids
}

var root string // holds the files and the cache

func must(err error) {
	if err != nil {
		panic(err)
	}
}

func leafDir(kind string, leaf int) string { return filepath.Join(root, fmt.Sprint(kind, leaf)) }

// fileWriters returns the contents of a file for each kind of leaf that has one file for each entry of leafFiles. A torn
// file has a malformed row after its first one.
var fileWriters = map[string]struct {
	extension string
	encode    func([]doc) []byte
}{
	"jsonl": {".jsonl", func(docs []doc) []byte { return encodeLines(docs, "", jsonLine, "") }},
	"torn":  {".jsonl", func(docs []doc) []byte { return encodeLines(docs, "", jsonLine, `{"id": oops}`+"\n") }},
	"csv":   {".csv", func(docs []doc) []byte { return encodeLines(docs, csvHeader(), csvLine, "") }},
	"csvtorn": {".csv", func(docs []doc) []byte {
		return encodeLines(docs, csvHeader(), csvLine, strings.Repeat("1,", 20)+"1\n")
	}},
	"parquet": {".parquet", func(docs []doc) []byte {
		var file bytes.Buffer
		must(parquet.Write(&file, docs, parquet.MaxRowsPerRowGroup(3)))
		return file.Bytes()
	}},
}

func encodeLines(docs []doc, header string, line func(doc) string, malformed string) []byte {
	text := header + line(docs[0])
	for i, d := range docs[1:] {
		if i == 0 {
			text += malformed
		}
		text += line(d)
	}
	return []byte(text)
}

func jsonLine(d doc) string {
	text, err := json.Marshal(d)
	must(err)
	return string(text) + "\n"
}

func csvHeader() string { return "id," + strings.Join(csvTokenColumns(), ",") + "\n" }

func csvTokenColumns() (names []string) {
	for k := range maxTokens {
		names = append(names, fmt.Sprint("token", k))
	}
	return names
}

func csvLine(d doc) string {
	line := fmt.Sprint(d.ID)
	for _, token := range slices.Concat(d.Tokens, make([]int64, maxTokens-len(d.Tokens))) {
		line += fmt.Sprint(",", token)
	}
	return line + "\n"
}

// writeFiles stores each leaf in every form.
func writeFiles() {
	for leaf, sizes := range leafFiles {
		var docs []doc
		for _, id := range leafIDs(leaf) {
			docs = append(docs, document(id))
		}
		for kind, writer := range fileWriters {
			rest := docs
			for file, n := range sizes {
				writeFile(leafDir(kind, leaf), fmt.Sprintf("part-%05d%s", file, writer.extension), writer.encode(rest[:n]))
				rest = rest[n:]
			}
		}
		writeShards(leafDir("shards", leaf), docs, sizes[0])
		writeShards(leafDir("lost", leaf), docs, sizes[0])
		if len(sizes) > 1 {
			must(os.Remove(filepath.Join(leafDir("lost", leaf), "part-00001.arrow")))
		}
		writeImages(leafDir("images", leaf), docs, false)
		writeImages(leafDir("imagesbad", leaf), docs, true)
	}
}

func writeFile(dir, name string, contents []byte) {
	path, old := filepath.Join(dir, name), time.Unix(1e9, 0) // the cache waits before it trusts a new file
	must(errors.Join(os.MkdirAll(dir, 0o777), os.WriteFile(path, contents, 0o666), os.Chtimes(path, old, old)))
}

func writeShards(dir string, docs []doc, rowsPerShard int) {
	b, err := batch.FromStructs(batch.Step{}, docs)
	must(err)
	w, err := shards.Create(dir, shards.WriterConfig{RowsPerShard: rowsPerShard})
	must(err)
	must(errors.Join(w.WriteBatch(b), w.Close()))
}

const imageSize = 2

// shade returns the value of every pixel in a document's image.
func shade(id int) uint8 { return uint8(id/100*41 + id%100) }

// writeImages writes an image for each document, and the documents as their metadata.
func writeImages(dir string, docs []doc, hasCorruptImages bool) {
	metadata := ""
	for _, d := range docs {
		picture := image.NewGray(image.Rect(0, 0, imageSize, imageSize))
		picture.Pix = slices.Repeat([]uint8{shade(int(d.ID))}, len(picture.Pix))
		var file bytes.Buffer
		must(png.Encode(&file, picture))
		if hasCorruptImages && isCorruptImage(int(d.ID)) {
			clear(file.Bytes()[45:])
		}
		name := fmt.Sprintf("%04d.png", d.ID)
		writeFile(dir, name, file.Bytes())
		metadata += fmt.Sprintf(`{"file_name":%q,`, name) + jsonLine(d)[1:]
	}
	writeFile(dir, "metadata.jsonl", []byte(metadata))
}

// origin returns where a document is stored.
func origin(op string, id int) (file string, row int) {
	sizes, row := leafFiles[id/100-1], id%100
	switch {
	case op == "own" || op == "structs":
		return "", row
	case strings.HasPrefix(op, "images"):
		return fmt.Sprintf("%04d.png", id), 0
	case op == "lost" || strings.HasSuffix(op, "shards"):
		return fmt.Sprintf("%d/part-%05d.arrow", id/100-1, row/sizes[0]), row % sizes[0]
	}
	i := 0
	for ; row >= sizes[i]; i++ {
		row -= sizes[i]
	}
	if strings.HasSuffix(op, "torn") && row > 0 {
		row++
	}
	return fmt.Sprintf("%d/part-%05d%s", id/100-1, i, fileWriters[storedKind(op)].extension), row
}

// storedKind returns the kind of files that a leaf with the given Op reads.
func storedKind(op string) string { return cmp.Or(strings.TrimPrefix(op, "stream"), "jsonl") }

// customData is a custom dataset.
type customData struct {
	leaf, bad              int
	structs, nulls, intact bool
	measured               bool // the intact form has an empty row in place of a bad one, as Pack and Bucket see it
}

func (o customData) Len() int { return len(leafIDs(o.leaf)) }

func (o customData) Read(_ context.Context, step batch.Step) (*batch.Batch, error) {
	var docs []doc
	var bad []error
	for _, sample := range step.Samples {
		d := document(100*(o.leaf+1) + sample)
		if isBad(int(d.ID), o.bad) && !o.intact {
			bad = append(bad, &batch.SampleError{Sample: sample, Err: fmt.Errorf("bad document %d", d.ID)})
		} else if isBad(int(d.ID), o.bad) && o.measured {
			d.Tokens = []int64{}
		}
		docs = append(docs, d)
	}
	if bad != nil && o.structs {
		return nil, bad[0]
	} else if bad != nil {
		return nil, errors.Join(bad...)
	}
	if o.structs || o.nulls {
		return batch.FromStructs(step, docs)
	}
	ids, tokens := []int64{}, [][]int64{}
	for _, d := range docs {
		ids, tokens = append(ids, d.ID), append(tokens, d.Tokens)
	}
	return batch.From(step, batch.Values("id", ids), batch.Ragged("input_ids", tokens))
}
