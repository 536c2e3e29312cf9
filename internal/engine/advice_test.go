package engine_test

import (
	"bytes"
	"context"
	"crypto/sha256"
	"image"
	"image/png"
	"net/http"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/engine"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/testsupport/long"
	"github.com/shardfeed/shardfeed/internal/testsupport/testserver"
)

// Each test in this file creates a bottleneck in a pipeline, and checks the advice from Stats.Bottleneck.
// TestFollowingAdviceHalvesStallTime and TestAdviceDistinguishesStartupFromEpochGaps cover the remaining advice.

func TestBottleneckAdviceForIOBoundWorkers(t *testing.T) {
	path := writeShards(t, idColumn(640))
	sleep := func(_ context.Context, b *batch.Batch) (*batch.Batch, error) {
		time.Sleep(12 * tick)
		return b, nil
	}
	slowMemory := storage.Options{Alloc: &slowAllocator{}} // delays the gather stage, like a slow file system
	for want, openPipeline := range map[string]func(*testing.T) *engine.Pipeline{
		"copy the data to a faster disk": func(t *testing.T) *engine.Pipeline {
			return openPath(t, path, engine.Config{BatchSize: 16, Workers: 2, Options: slowMemory})
		},
		"set Config.AutoWorkers": func(t *testing.T) *engine.Pipeline {
			return openPath(t, path, engine.Config{BatchSize: 8, Workers: 2, Options: slowMemory})
		},
		"workers are added automatically, so if their number stays at 6": func(t *testing.T) *engine.Pipeline {
			data := delayedData{rows: 6, delay: sleepTicks(12)}
			return data.open(t, engine.Config{Workers: 6, AutoWorkers: true})
		},
		"increase Config.Workers and Streaming.Lanes": func(t *testing.T) *engine.Pipeline {
			return openDataset(t, engine.Stream(path, engine.Streaming{Length: 40}), engine.Config{Workers: 2, Transform: sleep})
		},
		"the prefetch queue is large": func(t *testing.T) *engine.Pipeline {
			data := delayedData{rows: 60, delay: func(step batch.Step) {
				if step.Index == 2 {
					time.Sleep(300 * time.Millisecond)
				}
			}}
			return data.open(t, engine.Config{Workers: 3, Prefetch: 48})
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			p := openPipeline(t)
			for _, err := range p.Epoch(t.Context(), 0, 0) {
				if err != nil {
					t.Fatal(err)
				}
				time.Sleep(10 * time.Millisecond)
			}
			if _, advice := p.Stats().Bottleneck(); !strings.Contains(advice, want) {
				t.Errorf("got %q, want %q in it", advice, want)
			}
		})
	}
}

// awaitAdvice runs epochs until the advice from Stats.Bottleneck contains all the fragments, and fails after a
// minute. It retries because a short run on a busy machine may have a different bottleneck.
func awaitAdvice(t *testing.T, p *engine.Pipeline, fragments ...string) {
	t.Helper()
	deadline := time.Now().Add(time.Minute)
	for epoch := 0; ; epoch++ {
		for _, err := range p.Epoch(t.Context(), epoch, 0) {
			if err != nil {
				t.Fatal(err)
			}
		}
		_, advice := p.Stats().Bottleneck()
		isMissing := func(fragment string) bool { return !strings.Contains(advice, fragment) }
		if !slices.ContainsFunc(fragments, isMissing) {
			return
		}
		if time.Now().After(deadline) {
			t.Fatalf("got %q, want %q in it", advice, fragments)
		}
	}
}

// writeJSONRows writes the given number of rows to rows.jsonl in a new directory, and returns the directory.
func writeJSONRows(t *testing.T, rows int) string {
	dir := t.TempDir()
	content := strings.Repeat(`{"id": 1, "score": 0.12345}`+"\n", rows)
	if err := os.WriteFile(filepath.Join(dir, "rows.jsonl"), []byte(content), 0o666); err != nil {
		t.Fatal(err)
	}
	return dir
}

// When the workers are CPU-bound, Stats.Bottleneck suggests a fix that suits the workload. The test uses the real
// clock, because synctest's fake clock doesn't advance while a goroutine computes.
func TestBottleneckAdviceForCPUBoundWorkers(t *testing.T) {
	long.Test(t)
	if runtime.NumCPU() < 2 {
		t.Skip("it needs 2 cores")
	}
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(2))
	t.Run("user code", func(t *testing.T) {
		block := make([]byte, 4<<20)
		data := delayedData{rows: 20, delay: func(batch.Step) { sha256.Sum256(block) }}
		awaitAdvice(t, data.open(t, engine.Config{Workers: 1}), "increase Config.Workers to 2, or precompute")
		awaitAdvice(t, data.open(t, engine.Config{Workers: 2}), "use more cores", "or precompute")
	})
	t.Run("images", func(t *testing.T) {
		var file bytes.Buffer
		if err := png.Encode(&file, image.NewGray(image.Rect(0, 0, 1000, 1000))); err != nil {
			t.Fatal(err)
		}
		path := writeShards(t, batch.Ragged("photo", slices.Repeat([][]byte{file.Bytes()}, 20)))
		awaitAdvice(t, openPath(t, path, engine.Config{Workers: 1}), "store smaller images")
	})
	t.Run("parsing", func(t *testing.T) {
		stream := engine.Stream(writeJSONRows(t, 50_000), engine.Streaming{Length: 200_000})
		awaitAdvice(t, openDataset(t, stream, engine.Config{BatchSize: 5000, Workers: 1}), "run shardfeed convert once")
	})
	t.Run("wide rows", func(t *testing.T) {
		path := writeShards(t, batch.Ragged("x", slices.Repeat([][]byte{make([]byte, 1<<20)}, 40)))
		awaitAdvice(t, openPath(t, path, engine.Config{BatchSize: 4, Workers: 1}), "read fewer columns (Options.Columns)")
	})
}

func TestBottleneckAdviceForSlowDownloads(t *testing.T) {
	t.Setenv("SHARDFEED_CACHE", t.TempDir())
	files := http.FileServer(http.Dir(writeJSONRows(t, 1000)))
	server := testserver.Start(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		time.Sleep(100 * time.Millisecond) // simulate network latency
		files.ServeHTTP(w, r)
	}))
	p := openPath(t, server.URL+"/rows.jsonl", engine.Config{BatchSize: 500, Workers: 2})
	awaitAdvice(t, p, "increase SHARDFEED_CACHE_SIZE")
}
