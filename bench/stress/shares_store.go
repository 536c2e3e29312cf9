package main

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"path"
	"path/filepath"
	"time"

	"github.com/shardfeed/shardfeed/internal/remote/loopback"
	"github.com/shardfeed/shardfeed/shards"
)

// A store simulates an object store with a loopback HTTP server. It serves many copies of one shard file, which
// differ only in an embedded shard number (see shares_rows.go). The shards are divided into equal consecutive ranges,
// called sources, each with its own index file.
type store struct {
	shardFile
	stampOffsets []int64 // positions of the embedded shard numbers in the file
	server       *loopback.Server
	dir          string // temporary directory for index files and caches
	numShards    int    // total number of shards in all sources
	numSources   int
}

// newStore starts a server for sources*shardsPerSource copies of file, and writes their index files to a temporary
// subdirectory of dir. The caller must close the store.
func newStore(ctx context.Context, dir string, file shardFile, sources, shardsPerSource int) (*store, error) {
	dir, err := tempDir(dir, "shares-")
	if err != nil {
		return nil, err
	}
	s := &store{shardFile: file, stampOffsets: findStamps(file.data), dir: dir, numShards: sources * shardsPerSource, numSources: sources}
	s.server, err = loopback.Start(s)
	if err != nil {
		os.RemoveAll(dir)
		return nil, err
	}
	opts := shards.IndexOptions{Options: shards.Options{Context: ctx, Cache: s.cacheDir(), Warn: func(string) {}}}
	for source := range sources {
		if _, err := shards.WriteIndex(s.sourceURL(source), filepath.Join(s.dir, path.Base(s.indexURL(source))), opts); err != nil {
			s.close()
			return nil, err
		}
	}
	return s, nil
}

// sourceURL returns a URL pattern that matches all shards of the given source dataset.
func (s *store) sourceURL(source int) string {
	shardsPerSource := s.numShards / s.numSources
	return s.shardRangeURL(source*shardsPerSource, (source+1)*shardsPerSource)
}

// shardRangeURL returns a URL pattern that matches the shards numbered first to end-1.
func (s *store) shardRangeURL(first, end int) string {
	return fmt.Sprintf("%s/{%06d..%06d}.%s", s.server.URL, first, end-1, s.suffix)
}

// indexURL returns the URL of the index file for the given source dataset.
func (s *store) indexURL(source int) string { return fmt.Sprintf("%s/%d.index", s.server.URL, source) }

func (s *store) cacheDir() string { return filepath.Join(s.dir, "cache") }

func (s *store) close() {
	s.server.Close()
	os.RemoveAll(s.dir)
}

// parseShardPath extracts the shard number from a URL path. ok is false if path does not refer to an existing shard.
func (s *store) parseShardPath(path string) (i int, ok bool) {
	_, err := fmt.Sscanf(path, "/%d."+s.suffix+"\n", &i)
	return i, err == nil && i >= 0 && i < s.numShards
}

// ServeHTTP implements http.Handler.
func (s *store) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	switch i, ok := s.parseShardPath(r.URL.Path); {
	case ok:
		w.Header().Set("ETag", fmt.Sprintf(`"%d"`, i))
		shard := stampedFile{s.data, s.stampOffsets, makeStamp(i)}
		http.ServeContent(w, r, "", time.Time{}, io.NewSectionReader(shard, 0, int64(len(s.data))))
	case path.Ext(r.URL.Path) == ".index":
		http.ServeFile(w, r, filepath.Join(s.dir, path.Base(r.URL.Path)))
	default:
		http.NotFound(w, r)
	}
}

// reset deletes the cache directory and clears the server's request log.
func (s *store) reset() error {
	s.server.Reset()
	return os.RemoveAll(s.cacheDir())
}

// downloadCounts returns how many times each shard was downloaded, indexed by shard number. Partial downloads count
// as fractions.
func (s *store) downloadCounts() []float64 {
	times := make([]float64, s.numShards)
	for _, r := range s.server.Requests("") {
		if i, ok := s.parseShardPath(r.Path); ok {
			times[i] += float64(r.Bytes) / float64(len(s.data))
		}
	}
	return times
}

// percentDownloaded returns the bytes served as a percentage of the dataset's size. Downloads of the shards in
// exclude are not counted.
func (s *store) percentDownloaded(exclude map[int]bool) float64 {
	sum := 0.0
	for i, times := range s.downloadCounts() {
		if !exclude[i] {
			sum += times
		}
	}
	return 100 * sum / float64(s.numShards)
}
