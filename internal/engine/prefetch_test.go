package engine_test

import (
	"context"
	"os"
	"path/filepath"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/engine"
	"github.com/shardfeed/shardfeed/loader"
	"github.com/shardfeed/shardfeed/pinned"
	"github.com/shardfeed/shardfeed/sampler"
)

// imageNetBatch stands for 256 uint8 images of 224×224, without their memory.
type imageNetBatch struct{}

func (imageNetBatch) Bytes() int { return 256 * 224 * 224 * 3 }

// finalImagePrefetch opens an image folder with 14 workers, and returns the prefetch depth at the start and after 100
// steps of 100 ms. Each simulated batch waits for storage, and then for the decoder, which takes 90 ms.
func finalImagePrefetch(t *testing.T, alloc batch.Allocator, storageTime time.Duration) (initial, final int) {
	dir := t.TempDir()
	for i, file := range encodePNGs(t, 2) {
		if err := os.WriteFile(filepath.Join(dir, strconv.Itoa(i)+".png"), file, 0o666); err != nil {
			t.Fatal(err)
		}
	}
	cfg := engine.Config{BatchSize: 256, Workers: 14, Images: engine.Images{Height: 224, Width: 224}}
	cfg.Alloc = alloc
	p, err := engine.Open(t.Context(), dir, cfg)
	if err != nil {
		t.Fatal(err)
	}
	defer p.Close()
	synctest.Test(t, func(t *testing.T) {
		decoder := make(chan struct{}, 1)
		fetch := func(_ context.Context, step batch.Step) (imageNetBatch, error) {
			time.Sleep(storageTime + time.Duration(step.Index)) // earlier batches reach the decoder first
			decoder <- struct{}{}
			time.Sleep(90 * time.Millisecond)
			<-decoder
			return imageNetBatch{}, nil
		}
		steps := sampler.Distributed{Order: sampler.Sequential(100), World: 1, Global: 1}
		batches := loader.New(steps.Batches(), fetch, p.LoaderConfig())
		for range batches.Epoch(t.Context(), 0, 0) {
			time.Sleep(100 * time.Millisecond)
		}
		final = batches.Pace().Prefetch
	})
	return p.Prefetch().Prefetch, final
}

func TestImagesInPinnedMemoryStartWithFourBatches(t *testing.T) {
	device := pinned.NewHost()
	defer device.Close()
	pool := pinned.NewPool(device, pinned.PoolConfig{})
	defer pool.Close()
	for name, c := range map[string]struct {
		alloc          batch.Allocator
		storageTime    time.Duration
		initial, final int
	}{
		"on the heap":                {batch.Heap, 0, 27, 27},
		"on a pool":                  {pool, 0, 4, 4},
		"on a pool, on slow storage": {pool, 5 * time.Second, 4, 27},
	} {
		if initial, final := finalImagePrefetch(t, c.alloc, c.storageTime); initial != c.initial || final != c.final {
			t.Errorf("%s: the prefetch depth went from %d to %d, want from %d to %d", name, initial, final, c.initial, c.final)
		}
	}
}
