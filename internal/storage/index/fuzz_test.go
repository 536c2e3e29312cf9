package index

import (
	"bytes"
	"math"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/storage/columns/histogram"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

func parseFile(content []byte) (*Index, error) {
	front, err := readHeaderAndBody(bytes.NewReader(content), "a.index", int64(len(content)))
	if err != nil {
		return nil, err
	}
	return decode("a.index", front)
}

// FuzzIndex checks two invariants of any index that parses: a remote index refers only to files in the same bucket,
// and each shard's length histogram adds up to the shard's row count.
func FuzzIndex(f *testing.F) {
	var shards []histogram.Shard
	for _, rows := range []int{500, 500, 400} {
		counts := histogram.Encode(map[int]int{0: 1, 7: rows - 2, 300: 1})
		shards = append(shards, histogram.Shard{Rows: rows, Columns: map[string]histogram.Counts{"ids": counts, "labels": counts}})
	}
	lengths := histogram.Format(shards)
	lengths = lengths[:len(lengths)-4]
	local := [2]string{`"s3://bucket/train/"`, `"/data/", "relative": "../../..", "crc32c": [1, 2], "tail_crc32c": [1, 2]`}
	for _, c := range append(invalidEdits, local, [2]string{"bucket", "bucket2"}, [2]string{}) {
		f.Add([]byte(strings.Replace(exampleIndexJSON(f), c[0], c[1], 1)), lengths)
	}
	f.Add(Forge([]byte(exampleIndexJSON(f)), lengths), []byte{})
	f.Fuzz(func(t *testing.T, text, lengths []byte) {
		_, _ = parseFile(text) // must not panic
		content := Forge(text, lengths)
		x, err := parseFile(content)
		if err != nil {
			return
		}
		checkFilesAreInSameBucket(t, x)
		if x.lengthsSize > 0 {
			checkHistogramTotals(t, x, content[len(content)-int(x.lengthsSize):])
		}
	})
}

func checkFilesAreInSameBucket(t *testing.T, x *Index) {
	files, err := source.NewLocator(&x.Files, source.File{Name: "s3://bucket/a/a.index"})
	if err != nil {
		t.Fatal(err)
	}
	for _, group := range x.Flat.Parts.Groups {
		for _, i := range x.Groups.FileIndices(group, x.NumListed()) {
			if name := files.Dir() + x.Files.Names[i]; !strings.HasPrefix(name, "s3://bucket/") || strings.Contains(name, "/../") {
				t.Fatalf("the index refers to %s, outside its bucket", name)
			}
		}
	}
}

// checkHistogramTotals checks that the length histograms in data add up to the row count of each shard in x. It
// ignores histograms that fail to parse.
func checkHistogramTotals(t *testing.T, x *Index, data []byte) {
	stored, err := parseLengths("a.index", data, len(x.Flat.Shards))
	if err != nil {
		return
	}
	for shard, pieces := range histogram.Group(stored, x.Flat.Shards) {
		for _, column := range histogram.Columns(stored) {
			counts, err := histogram.Sum(pieces, column, math.MaxInt)
			rows := 0
			for _, n := range counts {
				rows += n
			}
			if err == nil && rows != x.Flat.Shards[shard] {
				t.Fatalf("shard %d has %d rows, and %d lengths", shard, x.Flat.Shards[shard], rows)
			}
		}
	}
}
