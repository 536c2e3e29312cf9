package compat

import (
	"bytes"
	"encoding/json"
	"fmt"
	"image"
	"image/color"
	"image/png"
	"path/filepath"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/pipeline"
	"github.com/shardfeed/shardfeed/sampler"
	"github.com/shardfeed/shardfeed/shards"
)

// writeDataset writes generated rows as shard files and returns them as a Dataset. The cursors in the fixtures depend
// on both the rows and the dataset's name.
func writeDataset(t *testing.T, name string, rows int, cfg shards.WriterConfig, row func(i int) []batch.Column) pipeline.Dataset {
	dir := filepath.Join(t.TempDir(), name)
	w, err := shards.Create(dir, cfg)
	check(t, err)
	for i := range rows {
		check(t, w.Write(row(i)...))
	}
	check(t, w.Close())
	return pipeline.Files(dir, shards.Options{})
}

// writeTokenDataset writes a dataset in which each row has 1 to 19 tokens. Token IDs start at firstToken.
func writeTokenDataset(t *testing.T, name string, rows, perShard, firstToken int) pipeline.Dataset {
	return writeDataset(t, name, rows, shards.WriterConfig{RowsPerShard: perShard}, func(i int) []batch.Column {
		tokens := make([]int32, 1+(i*i+i/7)%19)
		for k := range tokens {
			tokens[k] = int32(firstToken + 20*i + k)
		}
		return []batch.Column{batch.Ragged("input_ids", [][]int32{tokens})}
	})
}

// writeImageDataset writes a dataset of PNG images and masks in several sizes. Each pixel's value encodes its
// coordinates.
func writeImageDataset(t *testing.T, name string, rows int) pipeline.Dataset {
	cfg := shards.WriterConfig{RowsPerShard: 5, Kinds: map[string]string{"image": "image", "mask": "image"}}
	encode := func(column string, pixels image.Image) batch.Column {
		var file bytes.Buffer
		check(t, png.Encode(&file, pixels))
		return batch.Ragged(column, [][]byte{file.Bytes()})
	}
	return writeDataset(t, name, rows, cfg, func(i int) []batch.Column {
		bounds := image.Rect(0, 0, 40+i%3*9, 30+i%4*7)
		photo := image.NewRGBA(bounds)
		mask := image.NewGray(bounds)
		for y := range bounds.Dy() {
			for x := range bounds.Dx() {
				photo.SetRGBA(x, y, color.RGBA{uint8(4 * x), uint8(4 * y), uint8(i), 255})
				mask.SetGray(x, y, color.Gray{uint8(x/4 + y/4*16)})
			}
		}
		return []batch.Column{encode("image", photo), encode("mask", mask)}
	})
}

// selectRowsUnevenly returns row indexes for a dataset with 1,000 rows per shard: a few rows from each of the first
// 40 shards, and every row from the remaining shards. Packing then merges only the small shards.
func selectRowsUnevenly(rows int) (selected []int) {
	for row := range rows {
		shard := row / 1000
		if shard >= 40 || row%1000 < 5+shard*shard%23 {
			selected = append(selected, row)
		}
	}
	return selected
}

type datasetCase struct {
	name   string
	data   pipeline.Dataset
	order  string
	images pipeline.Images
	// isCorrected is set if v0.12.0 and earlier read wrong rows, so that their states need Config.AllowChanges.
	isCorrected bool
}

func datasetCases(t *testing.T) []datasetCase {
	web := writeTokenDataset(t, "web", 230, 17, 10_000)
	code := writeTokenDataset(t, "code", 140, 11, 20_000)
	books := writeTokenDataset(t, "books", 90, 8, 30_000)
	long := writeTokenDataset(t, "long", 64_000, 1000, 40_000)
	pictures := writeImageDataset(t, "photos", 36)
	three := []pipeline.Dataset{web, code, books}
	nine := append(append(three, three...), three...)
	mix := func(sets ...pipeline.Dataset) pipeline.Dataset {
		return pipeline.Mix(sets, []float64{0.5, 0.3, 0.2}[:len(sets)], 0)
	}
	pack := func(d pipeline.Dataset, length int, strategy string) pipeline.Dataset {
		return d.Pack(pipeline.Packing{Length: length, Strategy: strategy, Pad: 1})
	}
	weighted := func(d pipeline.Dataset, rows int) pipeline.Dataset {
		weights := make([]float64, rows)
		for i := range weights {
			weights[i] = float64(i % 5)
		}
		return d.Weighted(weights, 60)
	}
	equalClasses, unequalClasses := make([]int, 230), make([]int, 230)
	for i := range equalClasses {
		equalClasses[i] = i % 46
		unequalClasses[i] = i * i % 11
	}
	train, test := web.Split(0.7, 3, nil)
	equalTrain, equalTest := web.Split(0.7, 3, equalClasses)
	_, unequalTest := web.Split(0.7, 4, unequalClasses)
	uneven := long.Select(selectRowsUnevenly(64_000))
	augment := pipeline.Images{Height: 8, Width: 6, Crop: "random", Flip: true}
	withMask := augment
	withMask.Columns = map[string]pipeline.Images{"mask": {Mode: "labels"}}
	augment.Mode = "rgb" // the default with which the releases decoded the column "mask"
	return []datasetCase{
		{name: "streaming", data: web, order: "streaming"},
		{name: "streaming with lanes", data: web, order: "streaming:3"},
		{name: "interleaved", data: web, order: "interleaved"},
		{name: "mixture", data: mix(three...)},
		{name: "streaming mixture of three", data: mix(three...), order: "streaming"},
		{name: "streaming mixture of nine", data: pipeline.Mix(nine, []float64{9, 8, 7, 6, 5, 4, 3, 2, 1}, 400), order: "streaming"},
		{name: "interleaved mixture", data: mix(three...), order: "interleaved"},
		{name: "mixture with a tiny weight", data: pipeline.Mix(three, []float64{1, 1e-6, 1.0 / 3}, 300), isCorrected: true},
		{name: "mixture of mixtures", data: mix(mix(web, code), books)},
		{name: "concat", data: pipeline.Concat(three...), order: "streaming"},
		{name: "weighted", data: weighted(web, 230)},
		{name: "concat with weighted", data: pipeline.Concat(books, weighted(web, 230), weighted(code, 140))},
		{name: "select", data: web.Select([]int{200, 3, 3, 77, 18, 19, 229, 0, 41, 42, 43, 100, 101, 5, 6, 7, 150, 151, 152})},
		{name: "split", data: train, order: "streaming"},
		{name: "rest of a split", data: test},
		{name: "split of equal classes", data: equalTrain},
		{name: "rest of a split of equal classes", data: equalTest},
		{name: "rest of a split of unequal classes", data: unequalTest},
		{name: "best fit", data: pack(web, 16, "best_fit")},
		{name: "packed end to end", data: pack(web, 16, "concat"), order: "streaming"},
		{name: "shards joined by their number", data: pack(uneven, 64, "best_fit"), order: "streaming"},
		{name: "shards joined by the length", data: pack(uneven, 8, "concat")},
		{name: "mixture of packed sources", data: mix(pack(web, 32, ""), pack(code, 32, ""), pack(books, 32, "")), order: "streaming"},
		{name: "packed mixture", data: pack(mix(three...), 32, "")},
		{name: "buckets", data: web.Bucket(48, "")},
		{name: "crops", data: pictures, images: augment},
		{name: "crops with masks", data: pictures, images: withMask},
		{name: "crops after weighted", data: weighted(pictures, 36), images: augment},
		{name: "crops in a mixture", data: mix(pictures, pictures), images: withMask, order: "streaming"},
	}
}

// For each kind of Dataset, resuming from a cursor that an earlier release saved yields the same rows and pixels as
// in that release, with world sizes 1 and 2.
func TestDatasetsResumeFromOldState(t *testing.T) {
	cases := datasetCases(t)
	forReleasesSince(t, second, func(t *testing.T, r release) { testDatasetsResumeFromOldState(t, r, cases) })
}

func testDatasetsResumeFromOldState(t *testing.T, r release, cases []datasetCase) {
	cache := t.TempDir()
	open := func(c datasetCase, rank, world int, allowChanges bool) *pipeline.Pipeline {
		cfg := pipeline.Config{GlobalBatch: 8, Rank: rank, World: world, Order: c.order, Seed: 1<<63 + 5, Images: c.images}
		cfg.Cache, cfg.AllowChanges = cache, allowChanges
		cfg.Warn = func(string) {}
		p, err := c.data.Open(t.Context(), cfg)
		check(t, err)
		t.Cleanup(func() { p.Close() })
		return p
	}
	var cursors []string
	for _, c := range cases {
		p := open(c, 0, 1, false)
		text, err := json.Marshal(p.Cursor(batch.Step{Epoch: 1, Index: max(0, p.Steps()-12)}))
		check(t, err)
		cursors = append(cursors, string(text))
	}
	var got []string
	for i, text := range r.fixtureLines(t, "datasets.jsonl", cursors) {
		var saved sampler.Cursor
		check(t, json.Unmarshal([]byte(text), &saved))
		for _, place := range [][2]int{{0, 1}, {1, 2}} {
			p := open(cases[i], place[0], place[1], false)
			if hasFingerprint := strings.HasPrefix(saved.Order, "files/"); cases[i].isCorrected && !hasFingerprint {
				if _, _, err := p.Resume(saved); err == nil || !strings.Contains(err.Error(), "v0.12.0 or earlier") {
					t.Errorf("%s: Resume = %v, want an error about the corrected rows", cases[i].name, err)
				}
				rows := describeResumedBatches(t, open(cases[i], place[0], place[1], true), saved)
				if want := fmt.Sprintf("epoch %d, step %d: [", saved.Epoch, saved.Step); !strings.HasPrefix(rows, want) {
					t.Errorf("%s: with AllowChanges, the run continues with %s, want %s", cases[i].name, rows, want)
				}
				got = append(got, r.fixtureLines(t, "datasets.txt", nil)[len(got)]) // the released rows were wrong
				continue
			}
			rows := describeResumedBatches(t, p, saved)
			got = append(got, fmt.Sprintf("%s, rank %d of %d: %s", cases[i].name, place[0], place[1], rows))
		}
	}
	r.checkFixture(t, "datasets.txt", got)
}

// describeResumedBatches resumes p from saved, and returns the sample indexes and a hash of each batch, up to the
// second step of the next epoch.
func describeResumedBatches(t *testing.T, p *pipeline.Pipeline, saved sampler.Cursor) string {
	epoch, skip, err := p.Resume(saved)
	check(t, err)
	line := fmt.Sprintf("epoch %d, step %d:", epoch, skip)
	for b, err := range p.Epochs(t.Context(), epoch, skip, epoch+2) {
		check(t, err)
		var columns []batch.Column
		for _, c := range p.Columns() {
			columns = append(columns, b.Column(c.Name))
		}
		line += fmt.Sprint(" ", b.Samples, " ", hashColumns(columns...)[:8])
		if b.Epoch > epoch && b.Index == 1 {
			break
		}
	}
	return line
}
