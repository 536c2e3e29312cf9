package pipeline_test

import (
	"bytes"
	"context"
	"fmt"
	"image"
	"image/jpeg"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/waiting/pace"
	"github.com/shardfeed/shardfeed/pipeline"
)

func jpegPath(dir string, i int) string { return filepath.Join(dir, fmt.Sprintf("%04d.jpg", i)) }

// jpegFolder writes n noisy images, and truncates the bad ones to half their length.
func jpegFolder(t testing.TB, n, width, height int, bad []int) string {
	var files [7]bytes.Buffer
	for i := range files {
		pixels := image.NewRGBA(image.Rect(0, 0, width, height))
		rand.NewChaCha8([32]byte{byte(i)}).Read(pixels.Pix)
		if err := jpeg.Encode(&files[i], pixels, nil); err != nil {
			t.Fatal(err)
		}
	}
	dir := t.TempDir()
	for i := range n {
		content := files[i%len(files)].Bytes()
		if slices.Contains(bad, i) {
			content = content[:len(content)/2]
		}
		if err := os.WriteFile(jpegPath(dir, i), content, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

// attemptCounter counts slabs. Each attempt to read a step allocates one.
type attemptCounter struct{ atomic.Int64 }

func (a *attemptCounter) Get(n int) ([]byte, error) { a.Add(1); return batch.Heap.Get(n) }
func (a *attemptCounter) Put(slab []byte)           { batch.Heap.Put(slab) }

func TestBadImagesAreFoundInOneAttempt(t *testing.T) {
	bad := []int{3, 4, 9, 17, 18, 19, 31}
	clean, damaged := jpegFolder(t, 32, 48, 48, nil), jpegFolder(t, 32, 48, 48, bad)
	for name, images := range map[string]pipeline.Images{
		"original size": {},
		"cropped":       {Height: 16, Width: 16, Crop: "random", Flip: true},
		"deleted":       {Encoded: true},
	} {
		for _, drop := range []bool{false, true} {
			cfg := pipeline.Config{BatchSize: 32, Order: "sequential", Images: images, DropBad: drop}
			cfg.SkipBad = len(bad)
			// The reference reads intact files, and learns of one bad sample in each attempt.
			slow := cfg
			slow.Transform = func(_ context.Context, b *batch.Batch) (*batch.Batch, error) {
				for _, sample := range b.Samples {
					if slices.Contains(bad, sample) {
						return nil, &batch.SampleError{Sample: sample, Err: errDamagedRow}
					}
				}
				return b, nil
			}
			var attempts attemptCounter
			cfg.Alloc = &attempts
			dir := damaged
			if name == "deleted" {
				dir = jpegFolder(t, 32, 48, 48, nil)
			}
			fast := open(t, dir, cfg)
			if name == "deleted" {
				for _, i := range bad {
					os.Remove(jpegPath(dir, i))
				}
			}
			attempts.Store(0)
			var results [2]string
			for i, p := range []*pipeline.Pipeline{fast, open(t, clean, slow)} {
				for b, err := range p.Epoch(t.Context(), 0, 0) {
					if err != nil {
						t.Fatal(err)
					}
					results[i] += fmt.Sprintf("%v %d %x", b.Samples, len(b.Dropped), b.Column("image").Data)
				}
			}
			if results[0] != results[1] {
				t.Errorf("%s, DropBad %t: got %.150s, want %.150s", name, drop, results[0], results[1])
			}
			if attempts.Load() > 2 {
				t.Errorf("%s, DropBad %t: %d attempts, want 2", name, drop, attempts.Load())
			}
		}
	}
}

// BenchmarkDamagedImages reports the CPU time of a first epoch with 5% damaged images, relative to a clean one.
func BenchmarkDamagedImages(b *testing.B) {
	const n = 4096
	bad := rand.New(rand.NewPCG(1, 2)).Perm(n)[:n/20]
	for _, size := range []struct{ width, height, crop int }{{500, 375, 224}, {64, 64, 64}} {
		dirs := []string{jpegFolder(b, n, size.width, size.height, nil), jpegFolder(b, n, size.width, size.height, bad)}
		for _, drop := range []bool{false, true} {
			b.Run(fmt.Sprintf("%dx%d/DropBad=%t", size.width, size.height, drop), func(b *testing.B) {
				cfg := pipeline.Config{BatchSize: 256, DropBad: drop, Images: pipeline.Images{Height: size.crop, Width: size.crop}}
				cfg.SkipBad, cfg.Cache = n, b.TempDir()
				var clean, damaged time.Duration
				for b.Loop() {
					clean += firstEpochCPU(b, dirs[0], cfg)
					damaged += firstEpochCPU(b, dirs[1], cfg)
				}
				b.ReportMetric(float64(damaged)/float64(clean), "damaged/clean")
			})
		}
	}
}

func firstEpochCPU(b *testing.B, dir string, cfg pipeline.Config) time.Duration {
	p, err := pipeline.Files(dir, cfg.Options).Open(b.Context(), cfg)
	if err != nil {
		b.Fatal(err)
	}
	defer p.Close()
	before := pace.CPUTime()
	for _, err := range p.Epoch(b.Context(), 0, 0) {
		if err != nil {
			b.Fatal(err)
		}
	}
	return pace.CPUTime() - before
}
