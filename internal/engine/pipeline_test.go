package engine_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"image"
	"image/png"
	"iter"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/engine"
	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storage/write"
	"github.com/shardfeed/shardfeed/internal/testsupport/stagetest"
	"github.com/shardfeed/shardfeed/sampler"
)

// writeShards writes the columns to shards of 10 rows, and returns the directory. Columns named "photo" or "mask" are
// marked as images.
func writeShards(t *testing.T, columns ...batch.Column) string {
	t.Helper()
	dir, kinds := filepath.Join(t.TempDir(), "data"), map[string]string{}
	for _, c := range columns {
		if c.Name == "photo" || c.Name == "mask" {
			kinds[c.Name] = "image"
		}
	}
	w, err := write.Create(dir, write.WriterConfig{RowsPerShard: 10, Kinds: kinds})
	if err == nil {
		err = errors.Join(w.Write(columns...), w.Close())
	}
	if err != nil {
		t.Fatal(err)
	}
	return dir
}

// idColumn returns a column named "id" with the values 0 to n-1.
func idColumn(n int) batch.Column {
	all := make([]int64, n)
	for i := range all {
		all[i] = int64(i)
	}
	return batch.Values("id", all)
}

// encodePNGs returns n grayscale PNG files. Image i is i+1 pixels wide and 2 pixels high, and all its pixels have the
// value i.
func encodePNGs(t *testing.T, n int) (files [][]byte) {
	for i := range n {
		m := image.NewGray(image.Rect(0, 0, i+1, 2))
		copy(m.Pix, bytes.Repeat([]byte{byte(i)}, len(m.Pix)))
		var file bytes.Buffer
		if err := png.Encode(&file, m); err != nil {
			t.Fatal(err)
		}
		files = append(files, file.Bytes())
	}
	return files
}

func openPath(t *testing.T, path string, cfg engine.Config) *engine.Pipeline {
	t.Helper()
	p, err := engine.Open(t.Context(), path, cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { p.Close() })
	return p
}

// readBatchIDs reads an epoch starting at step skip, and returns the "id" column of each batch.
func readBatchIDs(t *testing.T, p *engine.Pipeline, epoch, skip int) (steps [][]int) {
	t.Helper()
	for b, err := range p.Epoch(t.Context(), epoch, skip) {
		if err != nil {
			t.Fatal(err)
		}
		steps = append(steps, batch.Append([]int{}, b.Column("id")))
	}
	return steps
}

// countingAllocator counts the total number of slabs allocated, and the number still in use.
type countingAllocator struct{ allocated, inUse atomic.Int64 }

func (s *countingAllocator) Get(n int) ([]byte, error) {
	s.allocated.Add(1)
	s.inUse.Add(1)
	return batch.Heap.Get(n)
}
func (s *countingAllocator) Put([]byte) { s.inUse.Add(-1) }

// numbers is a dataset of the given length, in which row i has the ID i.
type numbers int

func (n numbers) Len() int { return int(n) }
func (n numbers) Read(_ context.Context, step batch.Step) (*batch.Batch, error) {
	var values []int64
	for _, sample := range step.Samples {
		values = append(values, int64(sample))
	}
	return batch.From(step, batch.Values("id", values))
}

func TestEpochCanStartAtAnyStep(t *testing.T) {
	p := openPath(t, writeShards(t, idColumn(35)), engine.Config{BatchSize: 4, World: 2, Rank: 1, DropLast: true, Order: "interleaved"})
	stagetest.Seek(t, func(epoch, skip int) iter.Seq[[]int] { return slices.Values(readBatchIDs(t, p, epoch, skip)) }, 0, 3)
}

func TestEndingIterationReleasesAllBatches(t *testing.T) {
	path := writeShards(t, batch.Ragged("photo", encodePNGs(t, 6)))
	stagetest.Endings(t, 3, func(t *testing.T, fail func(int) error) stagetest.Stage[*batch.Batch] {
		alloc := &countingAllocator{}
		p := openPath(t, path, engine.Config{BatchSize: 2, Options: storage.Options{Alloc: alloc},
			Transform: func(_ context.Context, b *batch.Batch) (*batch.Batch, error) { return b, fail(b.Index) }})
		return stagetest.Stage[*batch.Batch]{Epoch: p.Epoch, Close: p.Close, Left: func() string {
			return strings.Repeat("a slab ", int(alloc.inUse.Load()))
		}}
	})
}

// DropLast keeps exactly the steps in which every rank has a full batch.
func TestDropLast(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	for range 300 {
		n, world := r.IntN(40), 1+r.IntN(4)
		cfg := engine.Config{World: world, GlobalBatch: world + r.IntN(9), Tail: sampler.Tail(r.IntN(3)), DropLast: true}
		want, got := n+1, []int(nil)
		for cfg.Rank = range world {
			p, err := engine.New(numbers(n), cfg)
			if err != nil {
				t.Fatal(err)
			}
			all := p.Sampler().Batches()
			want, got = min(want, all.Len/all.Size), append(got, len(readBatchIDs(t, p, 0, 0)), p.Steps())
		}
		if slices.Min(got) != want || slices.Max(got) != want {
			t.Fatalf("%d rows, %+v: %v steps, want %d", n, cfg, got, want)
		}
	}
}

func TestResumeWithDifferentWorldSize(t *testing.T) {
	path := writeShards(t, idColumn(50))
	var seen []int
	var at sampler.Cursor
	for rank := range 2 {
		p := openPath(t, path, engine.Config{BatchSize: 3, Rank: rank, World: 2, Tail: sampler.Uneven})
		seen, at = append(seen, slices.Concat(readBatchIDs(t, p, 1, 0)[:3]...)...), p.Cursor(batch.Step{Epoch: 1, Index: 2})
	}
	for rank := range 3 {
		p := openPath(t, path, engine.Config{BatchSize: 3, Rank: rank, World: 3, Tail: sampler.Uneven})
		epoch, skip, err := p.Resume(at)
		if err != nil {
			t.Fatal(err)
		}
		seen = append(seen, slices.Concat(readBatchIDs(t, p, epoch, skip)...)...)
	}
	if slices.Sort(seen); !slices.Equal(seen, batch.Append([]int{}, idColumn(50))) {
		t.Errorf("the two runs read %v, want each of the 50 rows once", seen)
	}
	// After the last full step of an epoch, a run can resume with any global batch size.
	at.Step = 8
	p := openPath(t, path, engine.Config{BatchSize: 7, Tail: sampler.Uneven, DropLast: true})
	if epoch, skip, err := p.Resume(at); epoch != 2 || skip != 0 || err != nil {
		t.Errorf("Resume = %d, %d, %v, want the start of epoch 2", epoch, skip, err)
	}
}

// Two image columns are decoded, with and without cropping. Only the final batch is allocated from Options.Alloc;
// intermediate copies are not.
func TestDecodeMultipleImageColumns(t *testing.T) {
	path := writeShards(t, batch.Ragged("photo", encodePNGs(t, 12)), idColumn(12), batch.Ragged("mask", encodePNGs(t, 12)))
	for want, im := range map[string]engine.Images{
		"[photo uint8[-1] photo:size int32[2] id int64 mask uint8[-1] mask:size int32[2]]": {Mode: "rgb"},
		"[photo uint8[3 4 5] id int64 mask uint8[3 4 5]]":                                  {Height: 4, Width: 5, Planar: true, Crop: "random", Mode: "rgb"},
	} {
		alloc := &countingAllocator{}
		p := openPath(t, path, engine.Config{BatchSize: 5, Images: im, Options: storage.Options{Alloc: alloc}})
		for b, err := range p.Epoch(t.Context(), 0, 0) {
			if err != nil {
				t.Fatal(err)
			}
			if fmt.Sprint(b.Layout.Fields()) != want || fmt.Sprint(p.Columns()) != want {
				t.Fatalf("the batch has %v, Columns %v, want %s", b.Layout.Fields(), p.Columns(), want)
			}
			for i, id := range batch.View[int64](b.Column("id")) {
				for _, name := range []string{"photo", "mask"} {
					size := []int32{4, 5}
					if im.Height == 0 {
						if size = batch.View[int32](b.Column(name + ":size").Row(i)); size[1] != int32(id+1) {
							t.Errorf("%s %d has the size %v", name, id, size)
						}
					}
					if got := b.Column(name).Row(i).Data; !bytes.Equal(got, bytes.Repeat([]byte{byte(id)}, int(3*size[0]*size[1]))) {
						t.Errorf("%s %d has the pixels %v", name, id, got)
					}
				}
			}
		}
		if alloc.allocated.Load() != 3 || alloc.inUse.Load() != 0 {
			t.Errorf("3 batches allocated %d slabs and leaked %d, want 3 and 0", alloc.allocated.Load(), alloc.inUse.Load())
		}
	}
}

// A bad sample is replaced by the next selected one, never by a row that was held out.
func TestSelectAndSkipBad(t *testing.T) {
	files := encodePNGs(t, 25)
	files[12] = []byte("<svg>")
	path := writeShards(t, batch.Ragged("photo", files), idColumn(25))
	var skipped []error
	cfg := engine.Config{BatchSize: 4, Select: []int{3, 12, 17, 24}, Sampler: func(shards []int) (sampler.Order, error) {
		if !slices.Equal(shards, []int{1, 2, 1}) {
			t.Errorf("the sampler sees shards of %v", shards)
		}
		return sampler.Sequential(4), nil
	}}
	_, err := openPath(t, path, cfg).Read(t.Context(), batch.Step{Samples: []int{0, 1}})
	if want := "sample 1: " + slashpath.Join(path, "part-00001.arrow") + `: column "photo"`; err == nil || !strings.HasPrefix(err.Error(), want) {
		t.Errorf("Read returned %v, want an error starting with %q", err, want)
	}
	cfg.SkipBad, cfg.Skipped = 1, func(err error) { skipped = append(skipped, err) }
	if got := readBatchIDs(t, openPath(t, path, cfg), 0, 0); !slices.Equal(got[0], []int{3, 17, 17, 24}) || len(skipped) != 1 {
		t.Errorf("read %v and skipped %v, want [[3 17 17 24]] and one skipped sample", got, skipped)
	}
}

func TestFillText(t *testing.T) {
	path := filepath.Join(t.TempDir(), "a.jsonl")
	if err := os.WriteFile(path, []byte("{\"a\":\"x\"}\n{\"a\":null}\n{\"a\":\"\"}\n"), 0o666); err != nil {
		t.Fatal(err)
	}
	p := openPath(t, path, engine.Config{Select: []int{1, 2, 0}, Options: storage.Options{FillText: map[string]string{"a": "??"}, Cache: t.TempDir()}})
	b, err := p.Read(t.Context(), batch.Step{Samples: []int{0, 1, 2}})
	if err != nil {
		t.Fatal(err)
	}
	if c := b.Column("a"); string(c.Data) != "??x" || !slices.Equal(c.Offsets, []int32{0, 2, 2, 3}) {
		t.Errorf("got text %q with offsets %v, want ??x and [0 2 2 3]", c.Data, c.Offsets)
	}
}

func TestOpenRejectsInvalidConfig(t *testing.T) {
	path := writeShards(t, idColumn(5))
	for want, cfg := range map[string]engine.Config{
		"BatchSize -1":                         {BatchSize: -1},
		"combined with Config.GlobalBatch":     {BatchSize: 1, GlobalBatch: 2},
		"combined with Config.Sampler":         {Order: "torch", Sampler: func([]int) (sampler.Order, error) { return nil, nil }},
		`"any"; use shuffled`:                  {Order: "any"},
		"invalid Rank 3":                       {Rank: 3},
		"Workers -1":                           {Workers: -1},
		"between 1 and 4096":                   {Prefetch: 1 << 20},
		"5 is out of range: the dataset has 5": {Select: []int{5}},
		"no column contains images":            {Images: engine.Images{Flip: true}},
		"both must be positive":                {Images: engine.Images{Height: 3}},
		`a string for non-text column "id"`:    {Options: storage.Options{FillText: map[string]string{"id": "x"}}},
	} {
		if _, err := engine.Open(t.Context(), path, cfg); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("Open returned %v, want an error containing %q", err, want)
		}
	}
}
