package engine_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/parquet-go/parquet-go"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/engine"
	"github.com/shardfeed/shardfeed/internal/files/cachedir"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/testsupport/long"
	"github.com/shardfeed/shardfeed/internal/testsupport/testserver"
)

func TestCloseInterruptsBlockedReads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		stalling := funcData{8, func(ctx context.Context, _ batch.Step) (*batch.Batch, error) {
			<-ctx.Done()
			return nil, ctx.Err()
		}}
		p := newPipeline(t, stalling, engine.Config{})
		ended := make(chan error)
		for _, when := range []string{"before", "after"} {
			go func() { ended <- firstError(t, p) }()
			go func() {
				_, err := p.Read(t.Context(), batch.Step{Samples: []int{0}})
				ended <- err
			}()
			synctest.Wait()
			p.Close()
			for range 2 {
				if err := <-ended; !errors.Is(err, engine.ErrClosed) {
					t.Errorf("a read that began %s Close returned %v, want ErrClosed", when, err)
				}
			}
		}
	})
}

func writeSmallCSV(t *testing.T, dir string, number int) string {
	name := filepath.Join(dir, fmt.Sprintf("upload%d.csv", number))
	if err := os.WriteFile(name, []byte("a,b\n1,2\n3,4\n5,6\n"), 0o666); err != nil {
		t.Fatal(err)
	}
	return name
}

func TestEpochYieldsErrClosedAfterClose(t *testing.T) {
	file := writeSmallCSV(t, t.TempDir(), 0)
	for name, d := range map[string]engine.Dataset{
		"own":    engine.Own("notes", seededData{rows: 9}),
		"files":  engine.Files(file, storage.Options{}),
		"stream": engine.Stream(file, engine.Streaming{}),
	} {
		p := openDataset(t, d, engine.Config{BatchSize: 1, Options: storage.Options{Cache: t.TempDir()}})
		var got []error
		for _, err := range p.Epoch(t.Context(), 0, 0) {
			got = append(got, err)
			p.Close()
		}
		if len(got) != 2 || !errors.Is(got[1], engine.ErrClosed) {
			t.Errorf("%s: got %v, want one batch and ErrClosed", name, got)
		}
	}
}

func TestReadFailsAfterOpenContextIsDone(t *testing.T) {
	var file bytes.Buffer
	if err := parquet.Write(&file, make([]struct{ N int32 }, 512), parquet.MaxRowsPerRowGroup(128)); err != nil {
		t.Fatal(err)
	}
	server := testserver.Start(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		http.ServeContent(w, r, "", time.Unix(1, 0), bytes.NewReader(file.Bytes()))
	}))
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	// Open a table directly, because a pipeline might prefetch all rows before the context is canceled.
	table, err := storage.Open(server.URL+"/x.parquet", storage.Options{Context: ctx, Cache: t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}
	defer table.Close()
	cancel()
	if _, err := table.Read(t.Context(), batch.Step{Samples: []int{300}}); !errors.Is(err, context.Canceled) {
		t.Errorf("got %v, want context.Canceled", err)
	}
}

// Adding 1,000 entries to the cache must not make Open much more expensive. The test measures allocations instead of
// time, because they don't depend on the machine's load.
func TestOpenCostDoesNotGrowWithCacheEntries(t *testing.T) {
	long.Test(t)
	for _, limit := range []int64{0, 1 << 30} {
		cfg := engine.Config{Options: storage.Options{Cache: t.TempDir(), CacheSize: limit}}
		dir, uploads := t.TempDir(), 0
		cost := func() float64 {
			var all []float64
			for range 4 {
				all = append(all, testing.AllocsPerRun(1, func() {
					uploads++
					openDataset(t, engine.Files(writeSmallCSV(t, dir, uploads), storage.Options{}), cfg).Close()
				}))
			}
			return slices.Min(all)
		}
		small := cost()
		entries, err := cachedir.List(cfg.Cache)
		if err != nil {
			t.Fatal(err)
		}
		related := entries[0].Dir[:len(entries[0].Dir)-cachedir.SuffixDigits]
		tag, err := os.ReadFile(entries[0].Dir + "/CACHEDIR.TAG") // marks a directory as an entry
		if err != nil {
			t.Fatal(err)
		}
		for i := range 1000 {
			entry := fmt.Sprintf("%s%012x", related, i)
			if err := errors.Join(os.Mkdir(entry, 0o777), os.WriteFile(entry+"/CACHEDIR.TAG", tag, 0o666)); err != nil {
				t.Fatal(err)
			}
		}
		if large := cost(); large > 2*small {
			t.Errorf("limit %d: Open takes %v allocations in a small cache, and %v in a large one", limit, small, large)
		}
	}
}
