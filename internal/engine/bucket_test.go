package engine_test

import (
	"math"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/engine"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/sampler"
)

// writeClips writes n documents, each with a token count and a duration in seconds. It returns the dataset's path and
// the durations.
func writeClips(t *testing.T, n int) (path string, seconds []float64) {
	rows, counts := make([][]int32, n), make([]int32, n)
	for i := range rows {
		rows[i], counts[i] = slices.Repeat([]int32{int32(i + 1)}, documentLength(i)), int32(documentLength(i))
		seconds = append(seconds, 0.05+float64(i*37%n)/float64(n))
	}
	return writeShards(t, batch.Ragged("input_ids", rows), batch.Values("count", counts), batch.Values("seconds", seconds)), seconds
}

func TestBucketByExplicitLengthsMatchesTokenCounts(t *testing.T) {
	path, _ := writeClips(t, 90)
	all, counts := engine.Files(path, storage.Options{Columns: []string{"input_ids"}}), make([]float64, 90)
	for i := range counts {
		counts[i] = float64(documentLength(i))
	}
	some := engine.Concat(all.Select([]int{70, 3, 8}), all)
	mixed := engine.Mix([]engine.Dataset{all, some}, []float64{1, 2}, 0)
	cfg := engine.Config{BatchSize: 1, World: 2}
	for name, pair := range map[string][2]engine.Dataset{
		"array":  {all.Bucket(64, ""), all.BucketBy(engine.Bucketing{Size: 64, Lengths: counts})},
		"column": {some.Bucket(64, ""), some.Bucket(64, "count")},
		"mix":    {mixed.Bucket(64, ""), mixed.BucketBy(engine.Bucketing{Size: 64, Column: "count"})},
	} {
		if want, got := readTokenRows(t, pair[0], cfg, sampler.Cursor{}), readTokenRows(t, pair[1], cfg, sampler.Cursor{}); !reflect.DeepEqual(got, want) {
			t.Errorf("%s: got %v, want %v", name, got, want)
		}
		if want, got := openDataset(t, pair[0], cfg).Columns(), openDataset(t, pair[1], cfg).Columns(); !reflect.DeepEqual(got, want) {
			t.Errorf("%s: the columns are %v, want %v", name, got, want)
		}
	}
}

func TestBucketByFractionalDuration(t *testing.T) {
	const size = 3.3
	path, seconds := writeClips(t, 90)
	all := engine.Files(path, storage.Options{})
	buckets := all.BucketBy(engine.Bucketing{Size: size, Column: "seconds"})
	p := openDataset(t, buckets, engine.Config{Order: "sequential"})
	var seen []float64
	for b, err := range p.Epoch(t.Context(), 0, 0) {
		if err != nil {
			t.Fatal(err)
		}
		got := batch.Append[float64](nil, b.Column("seconds"))
		seen = append(seen, got...)
		rows, longest := float64(len(got)), slices.Max(got)
		if rows*longest > size || (rows+1)*longest <= size && len(seen) < len(seconds) {
			t.Errorf("the bucket %v is too large, or has room for another row", got)
		}
	}
	if slices.Reverse(seen); !slices.Equal(seen, slices.Sorted(slices.Values(seconds))) {
		t.Errorf("row lengths in reverse bucket order = %v, want all lengths in ascending order", seen)
	}

	before, after := engine.Config{GlobalBatch: 2, World: 2}, engine.Config{GlobalBatch: 2}
	cursor := openDataset(t, buckets, before).Cursor(batch.Step{Index: 2})
	want := readTokenRows(t, buckets, before, sampler.Cursor{})[3:]
	if got := readTokenRows(t, all.BucketBy(engine.Bucketing{Size: size, Lengths: seconds}), after, cursor); !reflect.DeepEqual(got, want) {
		t.Errorf("a resume gives %v, want %v", got, want)
	}
	slices.Reverse(seconds) // the same number of buckets, but with different rows
	if _, _, err := openDataset(t, all.BucketBy(engine.Bucketing{Size: size, Lengths: seconds}), after).Resume(cursor); err == nil {
		t.Error("Resume with different row lengths succeeded, want an error")
	}
}

func TestBucketingRejectsInvalidLengths(t *testing.T) {
	file := filepath.Join(t.TempDir(), "clips.jsonl")
	if err := os.WriteFile(file, []byte(`{"id": 0, "s": 1.5}`+"\n"+`{"id": 1}`+"\n"+`{"id": 2, "s": 0}`), 0o666); err != nil {
		t.Fatal(err)
	}
	all := engine.Files(file, storage.Options{Columns: []string{"id"}})
	given := func(size float64, lengths ...float64) engine.Dataset {
		return all.BucketBy(engine.Bucketing{Size: size, Lengths: lengths})
	}
	for want, d := range map[string]engine.Dataset{
		"row 1 is null":                                all.Bucket(4, "s"),
		"row 2 is null or NaN":                         given(4, 1, 1, math.NaN()),
		"row 0 has negative length -1":                 given(4, -1, 1, 1),
		"4.5, which exceeds the bucket size":           given(4.25, 1, 4.5, 1),
		"+Inf, which exceeds the bucket size":          given(4, 1, math.Inf(1), 1),
		"2 lengths for 3 rows":                         given(4, 1, 1),
		"finite number greater than 0":                 given(math.NaN(), 1, 1, 1),
		`column named "t"`:                             all.Bucket(4, "t"),
		"specify only one":                             all.BucketBy(engine.Bucketing{Size: 4, Column: "id", Lengths: []float64{1, 1, 1}}),
		"mixed dataset by an array of lengths":         all.Weighted([]float64{1, 1, 1}, 0).BucketBy(engine.Bucketing{Size: 4, Lengths: []float64{1, 1, 1}}),
		"8.5: the number of tokens must be an integer": writeDocuments(t, 0, 3).BucketBy(engine.Bucketing{Size: 8.5}),
	} {
		if _, err := d.Open(t.Context(), engine.Config{}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("the error is %v, want %q", err, want)
		}
	}
	filled := engine.Files(file, storage.Options{Fill: map[string]float64{"s": 4}})
	for want, d := range map[int]engine.Dataset{1: all.Select([]int{0, 2}).Bucket(4, "s"), 2: filled.Bucket(4, "s"), 3: given(0.5, 0, 0, 0)} {
		if got := openDataset(t, d, engine.Config{}).Len(); got != want {
			t.Errorf("there are %d buckets, want %d", got, want)
		}
	}
}
