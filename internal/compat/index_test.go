package compat

import (
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/testsupport/testserver"
	"github.com/shardfeed/shardfeed/shards"
)

// indexed lists the data sets that have an index: one or more of each format. testdata/data.py
// writes them.
var indexed = []struct {
	name, path string
	opts       shards.Options
	lengths    []string
}{
	{name: "arrow", path: "data/table.arrow"},
	{name: "arrow-compressed", path: "data/table.feather"},
	{name: "audio", path: "data/audio"},
	{name: "card", path: "data/card", opts: shards.Options{Config: "small", Split: "test"}},
	{name: "csv-categories", path: "data/people", opts: shards.Options{Types: map[string]string{"city": "category", "zip": "string"}, FillText: map[string]string{"city": "none"}}},
	{name: "csv-columns-differ", path: "data/differ"},
	{name: "csv-headless", path: "data/headless"},
	{name: "csv-settings", path: "data/settings.csv", opts: shards.Options{CSV: map[string]string{"sep": "!", "skiprows": "1"}}},
	{name: "csv-spark", path: "data/spark"},
	{name: "idx", path: "data/idx"},
	{name: "images", path: "data/images"},
	{name: "images-metadata", path: "data/described"},
	{name: "images-without-classes", path: "data/images/cat"},
	{name: "json-field", path: "data/nested.json", opts: shards.Options{Field: "result.rows"}},
	{name: "json-orient", path: "data/frame.json", opts: shards.Options{Orient: "index"}},
	{name: "jsonl-bad-lines", path: "data/bad.jsonl", opts: shards.Options{SkipBad: 2}},
	{name: "jsonl-irregular", path: "data/irregular"},
	{name: "jsonl-lengths", path: "data/documents", lengths: []string{"input_ids"}},
	{name: "mds", path: "data/mds"},
	{name: "npy", path: "data/npy"},
	{name: "npy-tokens", path: "data/flat.npy", opts: shards.Options{Tokens: 7}},
	{name: "npz", path: "data/arrays.npz"},
	{name: "parquet", path: "data/table.parquet"},
	{name: "parquet-hive", path: "data/hive"},
	{name: "parquet-times", path: "data/times"},
	{name: "shards", path: "shards"},
	{name: "text", path: "data/lines.txt"},
	{name: "tfrecord", path: "data/tfrecord"},
	{name: "tokens-marker-first", path: "data/marked", opts: shards.Options{Tokens: 16, TokenType: batch.Uint16, Documents: true, EndOfText: 9}},
	{name: "tokens-marker-given", path: "data/marked", opts: shards.Options{Tokens: 16, TokenType: batch.Uint16, Documents: true, EndOfText: 9, Marker: "last"}},
	{name: "tokens-megatron", path: "data/megatron/text.bin", opts: shards.Options{Tokens: 8, Documents: true}},
	{name: "video", path: "data/video"},
	{name: "webdataset", path: "data/webdataset"},
	{name: "zip", path: "data/images.zip"},
}

func indexFile(name string) string { return "indexes/" + name + ".index" }

// A stored index gives the same shards, columns and values: beside its files, and after both were
// uploaded. A checkout changes the files' times, so their checksums are compared.
func TestIndexes(t *testing.T) { since(t, second, testIndexes) }

func testIndexes(t *testing.T, r release) {
	if r.recording() {
		writeIndexes(t, r)
	}
	server := testserver.Dir(t, ".")
	for _, place := range []struct{ name, root string }{{"local", r.dir}, {"uploaded", server.URL + "/" + r.dir}} {
		t.Run(place.name, func(t *testing.T) {
			var got []string
			for _, data := range indexed {
				for _, line := range describeTable(t, place.root+"/"+indexFile(data.name)) {
					got = append(got, data.name+": "+line)
				}
			}
			r.same(t, "indexes-"+place.name+".txt", got)
		})
	}
}

func writeIndexes(t *testing.T, r release) {
	check(t, os.MkdirAll(r.path("indexes"), 0o777))
	for _, data := range indexed {
		opts := shards.IndexOptions{Options: data.opts, Lengths: data.lengths}
		opts.Cache = t.TempDir()
		path := second.path(data.path) // all releases index the same files of other formats
		if data.path == "shards" {
			path = r.path(data.path)
		}
		_, err := shards.WriteIndex(path, r.path(indexFile(data.name)), opts)
		check(t, err)
	}
}

// describeTable returns the boundaries, the stored lengths, and a hash of each column.
func describeTable(t *testing.T, path string) []string {
	table, err := shards.Open(path, shards.Options{Cache: t.TempDir(), Nulls: true, Warn: func(string) {}})
	check(t, err)
	defer table.Close()
	b, err := table.Read(t.Context(), batch.Step{Samples: count(table.Len())})
	check(t, err)
	defer b.Release()
	lines := []string{fmt.Sprint("shards ", table.Rows(), ", units ", table.Units(), ", categories ", table.Categories())}
	for _, c := range table.Columns() {
		lines = append(lines, fmt.Sprintf("%s %v %v %s %q %s", c.Name, c.Type, c.Shape, c.Kind, c.Classes, digest(b.Column(c.Name))))
		if c.Ragged() && c.Kind == "number" {
			lines = append(lines, storedLengths(t, table, c.Name)...)
		}
	}
	return lines
}

func storedLengths(t *testing.T, table *shards.Table, column string) (lines []string) {
	counts, err := table.StoredLengths(t.Context(), column)
	check(t, err)
	if counts == nil {
		return nil
	}
	for shard := range table.Rows() {
		lengths, err := counts(shard)
		check(t, err)
		lines = append(lines, fmt.Sprintf("lengths of %s in shard %d: %v", column, shard, lengths))
	}
	return lines
}

// The stored file .lengths is read, and has the same counts.
func TestLengths(t *testing.T) { since(t, second, testLengths) }

func testLengths(t *testing.T, r release) {
	_, err := os.Stat(filepath.Join(r.path("shards"), ".lengths"))
	check(t, err)
	table, err := shards.Open(r.path("shards"), shards.Options{Warn: func(message string) { t.Error(message) }})
	check(t, err)
	defer table.Close()
	r.same(t, "lengths.txt", storedLengths(t, table, "tokens"))
}

// count returns the numbers from 0 to n-1.
func count(n int) []int {
	numbers := make([]int, n)
	for i := range numbers {
		numbers[i] = i
	}
	return numbers
}

// digest returns a hash of the values and offsets of some columns.
func digest(columns ...batch.Column) string {
	hash := sha256.New()
	for _, c := range columns {
		fmt.Fprint(hash, c.Offsets)
		hash.Write(c.Data)
	}
	return fmt.Sprintf("%.8x", hash.Sum(nil))
}
