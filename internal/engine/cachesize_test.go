package engine_test

import (
	"fmt"
	"iter"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/engine"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/testsupport/long"
	"github.com/shardfeed/shardfeed/internal/testsupport/testserver"
)

// machine simulates several ranks that share one cache, and read a mixture of remote datasets with equally sized
// shards.
type machine struct {
	t       *testing.T
	server  *testserver.Server
	data    engine.Dataset
	bytes   int64 // total size of all sources
	ranks   int
	perRank int // batch size of each rank
}

// newMachine starts a server with the given number of sources and files per source, and returns a simulated machine
// whose ranks read them in batches of perRank rows.
func newMachine(t *testing.T, sources, files, ranks, perRank int) machine {
	const fileBytes = 128 << 10 // 64 rows
	dir := t.TempDir()
	m := machine{t: t, server: testserver.Dir(t, dir), bytes: int64(sources * files * fileBytes), ranks: ranks, perRank: perRank}
	var sets []engine.Dataset
	for source := range sources {
		for file := range files {
			if err := os.WriteFile(filepath.Join(dir, fmt.Sprintf("%d-%d.bin", source, file)), make([]byte, fileBytes), 0o666); err != nil {
				t.Fatal(err)
			}
		}
		sets = append(sets, engine.Files(fmt.Sprintf("%s/%d-{0..%d}.bin", m.server.URL, source, files-1), storage.Options{TokenType: batch.Uint16}))
	}
	m.data = engine.Mix(sets, slices.Repeat([]float64{1}, sources), 0)
	t.Setenv("LOCAL_WORLD_SIZE", fmt.Sprint(ranks))
	return m
}

// open opens one pipeline per rank, with an empty shared cache of the given size. It also returns a function that
// lists the cache warnings so far.
func (m machine) open(order, size string) (ranks []*engine.Pipeline, warnings func() []string) {
	m.t.Setenv("SHARDFEED_CACHE_SIZE", size)
	var mu sync.Mutex
	var all []string
	cfg := engine.Config{BatchSize: m.perRank, World: m.ranks, Order: order, Workers: 1, Prefetch: 1}
	cfg.Cache = m.t.TempDir()
	cfg.Warn = func(message string) {
		mu.Lock()
		defer mu.Unlock()
		if strings.Contains(message, "cache") {
			all = append(all, message)
		}
	}
	for cfg.Rank = range m.ranks {
		ranks = append(ranks, openDataset(m.t, m.data, cfg))
	}
	return ranks, func() []string {
		mu.Lock()
		defer mu.Unlock()
		return slices.Clone(all)
	}
}

// read reads one epoch on all ranks in lockstep. It stops early if shouldStop returns true.
func (m machine) read(ranks []*engine.Pipeline, shouldStop func() bool) {
	var loops []func() (*batch.Batch, error, bool)
	for _, p := range ranks {
		next, stop := iter.Pull2(p.Epoch(m.t.Context(), 0, 0))
		defer stop()
		loops = append(loops, next)
	}
	for step := 0; step < ranks[0].Steps() && !shouldStop(); step++ {
		for _, next := range loops {
			if _, err, _ := next(); err != nil {
				m.t.Fatal(err)
			}
		}
	}
}

// checkFitsInCache checks that, with the given sampling order and cache size, an epoch downloads each shard about
// once and causes no cache warning.
func (m machine) checkFitsInCache(order, size string) {
	m.t.Helper()
	ranks, warnings := m.open(order, size)
	m.server.Reset()
	m.read(ranks, func() bool { return false })
	if times := float64(m.server.Bytes("")) / float64(m.bytes); times > 1.5 || len(warnings()) > 0 {
		m.t.Errorf("%s in %s fetches the data %.1f times; warnings: %q", order, size, times, warnings())
	}
}

// Open warns if the cache is large enough for one source on one rank, but not for all sources and ranks together. The
// warning suggests a cache size and a sampling order, and either one must fix the problem.
func TestSmallCacheWarningSuggestsWorkingSettings(t *testing.T) {
	long.Test(t)
	for name, c := range map[string]struct {
		sources, files, ranks, perRank int
		size                           string
	}{
		"sources add up": {3, 8, 1, 8, "1.8MB"},
		"ranks add up":   {1, 24, 4, 2, "900KB"},
	} {
		t.Run(name, func(t *testing.T) {
			m := newMachine(t, c.sources, c.files, c.ranks, c.perRank)
			_, warnings := m.open("streaming", c.size)
			advice := regexp.MustCompile(`SHARDFEED_CACHE_SIZE=([\d.]+[KM]B).*Config.Order="(streaming:\w+)"$`).FindStringSubmatch(strings.Join(warnings(), "\n"))
			if advice == nil || len(warnings()) != c.ranks {
				t.Fatalf("warnings = %q, want one per rank that suggests a cache size and an order", warnings())
			}
			m.checkFitsInCache("streaming", advice[1])
			m.checkFitsInCache(advice[2], c.size)
		})
	}
}

// Open fails if the cache is too small for even one source. The error suggests a larger cache or fewer lanes, and
// either one must fix the problem.
func TestSmallCacheErrorSuggestsWorkingSettings(t *testing.T) {
	m := newMachine(t, 1, 16, 1, 16)
	cfg := engine.Config{BatchSize: m.perRank, Order: "streaming"}
	cfg.Cache, cfg.CacheSize = t.TempDir(), 900_000
	_, err := m.data.Open(t.Context(), cfg)
	advice := regexp.MustCompile(`Options.CacheSize=(\d+).*Config.Order="(streaming:\w+)"$`).FindStringSubmatch(fmt.Sprint(err))
	if advice == nil {
		t.Fatal(err)
	}
	m.checkFitsInCache("streaming", advice[1])
	m.checkFitsInCache(advice[2], "900KB")
}

// Without LOCAL_WORLD_SIZE, the ranks discover that they share a cache only when it runs out of space. The warning
// must then suggest a cache size that is large enough for all ranks.
func TestSuggestedCacheSizeCoversAllLocalRanks(t *testing.T) {
	m := newMachine(t, 1, 24, 4, 2)
	t.Setenv("LOCAL_WORLD_SIZE", "")
	ranks, warnings := m.open("streaming", "700KB")
	if len(warnings()) > 0 {
		t.Fatalf("warnings before reading = %q, want none", warnings())
	}
	m.read(ranks, func() bool { return len(warnings()) > 0 })
	advice := regexp.MustCompile(`with 4 ranks .*SHARDFEED_CACHE_SIZE=([\d.]+[KM]B)`).FindStringSubmatch(strings.Join(warnings(), "\n"))
	if advice == nil {
		t.Fatalf("warnings = %q, want a suggested cache size for 4 ranks", warnings())
	}
	m.checkFitsInCache("streaming", advice[1])
}
