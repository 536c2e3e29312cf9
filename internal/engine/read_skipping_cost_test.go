package engine_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"image"
	"image/jpeg"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/engine"
	"github.com/shardfeed/shardfeed/internal/waiting/pace"
)

func jpegPath(dir string, i int) string { return filepath.Join(dir, fmt.Sprintf("%04d.jpg", i)) }

// writeJPEGs writes n JPEG images of random noise to a new directory, and returns the directory. The files whose
// indices are in bad are truncated to half their length.
func writeJPEGs(t testing.TB, n, width, height int, bad []int) string {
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

// attemptCounter is an allocator that counts the attempts to read a batch. Each attempt allocates one slab.
type attemptCounter struct{ atomic.Int64 }

func (a *attemptCounter) Get(n int) ([]byte, error) { a.Add(1); return batch.Heap.Get(n) }
func (a *attemptCounter) Put(slab []byte)           { batch.Heap.Put(slab) }

func TestBatchWithSeveralBadImagesIsRetriedOnce(t *testing.T) {
	bad := []int{3, 4, 9, 17, 18, 19, 31}
	clean, damaged := writeJPEGs(t, 32, 48, 48, nil), writeJPEGs(t, 32, 48, 48, bad)
	for name, images := range map[string]engine.Images{
		"original size": {},
		"cropped":       {Height: 16, Width: 16, Crop: "random", Flip: true},
		"deleted":       {Encoded: true},
	} {
		for _, drop := range []bool{false, true} {
			cfg := engine.Config{BatchSize: 32, Order: "sequential", Images: images, DropBad: drop}
			cfg.SkipBad = len(bad)
			// The reference pipeline reads intact files, and its transform rejects one bad sample per attempt.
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
				dir = writeJPEGs(t, 32, 48, 48, nil)
			}
			fast := openPath(t, dir, cfg)
			if name == "deleted" {
				for _, i := range bad {
					os.Remove(jpegPath(dir, i))
				}
			}
			attempts.Store(0)
			var results [2]string
			for i, p := range []*engine.Pipeline{fast, openPath(t, clean, slow)} {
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
		dirs := []string{writeJPEGs(b, n, size.width, size.height, nil), writeJPEGs(b, n, size.width, size.height, bad)}
		for _, drop := range []bool{false, true} {
			b.Run(fmt.Sprintf("%dx%d/DropBad=%t", size.width, size.height, drop), func(b *testing.B) {
				cfg := engine.Config{BatchSize: 256, DropBad: drop, Images: engine.Images{Height: size.crop, Width: size.crop}}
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

// firstEpochCPU opens the dataset in dir, and returns the CPU time needed to read its first epoch.
func firstEpochCPU(b *testing.B, dir string, cfg engine.Config) time.Duration {
	p, err := engine.Files(dir, cfg.Options).Open(b.Context(), cfg)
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

// sampleErrors returns a SampleError for each sample for which isBad returns true.
func sampleErrors(samples []int, isBad func(int) bool) (errs []error) {
	for _, sample := range samples {
		if isBad(sample) {
			errs = append(errs, &batch.SampleError{Sample: sample, Err: errDamagedRow})
		}
	}
	return errs
}

// validatedRows is a dataset of the numbers 0 to 39. Its Read method calls the function with the requested samples,
// and fails if the function returns an error.
type validatedRows func(samples []int) error

func (validatedRows) Len() int { return 40 }

func (validate validatedRows) Read(_ context.Context, step batch.Step) (*batch.Batch, error) {
	if err := validate(step.Samples); err != nil {
		return nil, err
	}
	return batch.From(step, batch.Values("n", step.Samples))
}

// Reporting all bad samples at once with errors.Join yields the same batch as reporting them one at a time, but needs
// fewer retries.
func TestJoinedSampleErrorsAreHandledInOneAttempt(t *testing.T) {
	isBad := func(sample int) bool { return sample%5 == 2 }
	valid := engine.Own("valid", validatedRows(func([]int) error { return nil }))
	path := filepath.Join(t.TempDir(), "rows.csv")
	if err := os.WriteFile(path, []byte("n\n"+strings.Repeat("1\n", 40)), 0o600); err != nil {
		t.Fatal(err)
	}
	for name, setUp := range map[string]func(validatedRows, *engine.Config) engine.Dataset{
		"Read": func(rows validatedRows, _ *engine.Config) engine.Dataset { return engine.Own("rows", rows) },
		"renumbered Read": func(rows validatedRows, cfg *engine.Config) engine.Dataset {
			cfg.DropBad = true
			return engine.Concat(valid, engine.Own("rows", rows))
		},
		"Transform": func(validate validatedRows, cfg *engine.Config) engine.Dataset {
			cfg.Transform = func(_ context.Context, b *batch.Batch) (*batch.Batch, error) { return b, validate(b.Samples) }
			return valid
		},
		"Stream": func(validate validatedRows, _ *engine.Config) engine.Dataset {
			transform := func(_ context.Context, rows engine.Rows) ([]batch.Column, error) {
				return []batch.Column{batch.Values("n", rows.Samples)}, validate(rows.Samples)
			}
			return engine.Stream(path, engine.Streaming{Transform: transform, Length: 80})
		},
	} {
		load := func(errorsPerCall int) (result string, failedCalls int64) {
			var failures sync.Map
			cfg := engine.Config{BatchSize: 80, Order: "sequential"}
			cfg.SkipBad, cfg.Skipped = 1000, func(error) {}
			p, err := setUp(func(samples []int) error {
				errs := sampleErrors(samples, isBad)
				if errs == nil {
					return nil
				}
				failures.Store(fmt.Sprint(samples), slices.Clone(samples))
				return fmt.Errorf("validation: %w", errors.Join(errs[:min(len(errs), errorsPerCall)]...))
			}, &cfg).Open(t.Context(), cfg)
			if err != nil {
				t.Fatalf("%s: %v", name, err)
			}
			defer p.Close()
			var delivered []int
			for b, err := range p.Epoch(t.Context(), 0, 0) {
				if err != nil {
					t.Fatalf("%s: %v", name, err)
				}
				delivered = batch.Append(delivered, b.Column("n"))
				result += fmt.Sprint(batch.Append([]int{}, b.Column("n")), len(b.Dropped))
			}
			// How far a stream reads ahead depends on timing, so only the calls for delivered rows count.
			for _, samples := range failures.Range {
				if slices.ContainsFunc(samples.([]int), func(sample int) bool { return slices.Contains(delivered, sample) }) {
					failedCalls++
				}
			}
			return result, failedCalls
		}
		want, slowCalls := load(1)
		if got, failedCalls := load(1000); got != want || failedCalls >= slowCalls {
			t.Errorf("%s: got %s after %d failed calls, want %s after fewer than %d", name, got, failedCalls, want, slowCalls)
		}
	}
}

// BenchmarkRejectingTransform reports the CPU time of a first epoch in which a Transform rejects 5% of the images,
// relative to one in which it rejects none.
func BenchmarkRejectingTransform(b *testing.B) {
	const n = 4096
	dir := writeJPEGs(b, n, 64, 64, nil)
	for _, drop := range []bool{false, true} {
		b.Run(fmt.Sprintf("DropBad=%t", drop), func(b *testing.B) {
			cfg := engine.Config{BatchSize: 256, DropBad: drop, Images: engine.Images{Height: 64, Width: 64}}
			cfg.SkipBad, cfg.Cache = n, b.TempDir()
			epochCPU := func(bad []int) time.Duration {
				isBad := func(sample int) bool { return slices.Contains(bad, sample) }
				cfg.Transform = func(_ context.Context, images *batch.Batch) (*batch.Batch, error) {
					return images, errors.Join(sampleErrors(images.Samples, isBad)...)
				}
				return firstEpochCPU(b, dir, cfg)
			}
			var clean, rejecting time.Duration
			for b.Loop() {
				clean += epochCPU(nil)
				rejecting += epochCPU(rand.New(rand.NewPCG(1, 2)).Perm(n)[:n/20])
			}
			b.ReportMetric(float64(rejecting)/float64(clean), "rejecting/clean")
		})
	}
}

// storageTimeout is a transient error that wraps the failures of several samples.
type storageTimeout struct{ error }

func (e storageTimeout) Unwrap() error { return e.error }
func (storageTimeout) Timeout() bool   { return true }
func (storageTimeout) Temporary() bool { return true }

func TestTimeoutWrappingSampleErrorsIsNotSkipped(t *testing.T) {
	rows := validatedRows(func(samples []int) error {
		if errs := sampleErrors(samples, func(sample int) bool { return sample > 35 }); errs != nil {
			return storageTimeout{errors.Join(errs...)}
		}
		return nil
	})
	cfg := engine.Config{BatchSize: 40}
	cfg.SkipBad = 40
	p, err := engine.Own("rows", rows).Open(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	defer p.Close()
	for _, err = range p.Epoch(t.Context(), 0, 0) {
	}
	if _, ok := errors.AsType[storageTimeout](err); !ok {
		t.Errorf("got %v, want the timeout", err)
	}
}
