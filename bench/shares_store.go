package bench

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

// store is a loopback server with many copies of a shard, which differ by a stamp: see shares_rows.go.
// They are divided evenly among
// some sources, in order, and each source has an index.
type store struct {
	shardFile
	stamps  []int64 // offsets in the file
	server  *loopback.Server
	dir     string // for the indexes and for caches
	copies  int    // in all sources together
	sources int
}

// newStore starts a store, with a temporary directory below dir. The caller closes it.
func newStore(ctx context.Context, dir string, file shardFile, sources, shardsEach int) (*store, error) {
	dir, err := tempDir(dir, "shares-")
	if err != nil {
		return nil, err
	}
	s := &store{shardFile: file, stamps: findStamps(file.data), dir: dir, copies: sources * shardsEach, sources: sources}
	s.server, err = loopback.Start(s)
	if err != nil {
		os.RemoveAll(dir)
		return nil, err
	}
	opts := shards.IndexOptions{Options: shards.Options{Context: ctx, Cache: s.cache(), Warn: func(string) {}}}
	for source := range sources {
		if _, err := shards.WriteIndex(s.pattern(source), filepath.Join(s.dir, path.Base(s.index(source))), opts); err != nil {
			s.close()
			return nil, err
		}
	}
	return s, nil
}

// pattern returns the URL that names all shards of a source.
func (s *store) pattern(source int) string {
	each := s.copies / s.sources
	return s.shardRange(source*each, (source+1)*each)
}

// shardRange returns the URL that names the shards from first to end-1.
func (s *store) shardRange(first, end int) string {
	return fmt.Sprintf("%s/{%06d..%06d}.%s", s.server.URL, first, end-1, s.suffix)
}

// index returns the URL of a source's index.
func (s *store) index(source int) string { return fmt.Sprintf("%s/%d.index", s.server.URL, source) }

func (s *store) cache() string { return filepath.Join(s.dir, "cache") }

func (s *store) close() {
	s.server.Close()
	os.RemoveAll(s.dir)
}

// shardAt returns the number of the shard at a path, if there is one.
func (s *store) shardAt(path string) (i int, ok bool) {
	_, err := fmt.Sscanf(path, "/%d."+s.suffix+"\n", &i)
	return i, err == nil && i >= 0 && i < s.copies
}

// ServeHTTP implements http.Handler.
func (s *store) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	switch i, ok := s.shardAt(r.URL.Path); {
	case ok:
		w.Header().Set("ETag", fmt.Sprintf(`"%d"`, i))
		shard := stampedFile{s.data, s.stamps, stamp(i)}
		http.ServeContent(w, r, "", time.Time{}, io.NewSectionReader(shard, 0, int64(len(s.data))))
	case path.Ext(r.URL.Path) == ".index":
		http.ServeFile(w, r, filepath.Join(s.dir, path.Base(r.URL.Path)))
	default:
		http.NotFound(w, r)
	}
}

// reset empties the cache, and forgets what was sent.
func (s *store) reset() error {
	s.server.Reset()
	return os.RemoveAll(s.cache())
}

// fetches returns how often each shard was sent, by its number: the bytes sent over its size.
func (s *store) fetches() []float64 {
	times := make([]float64, s.copies)
	for _, r := range s.server.Requests("") {
		if i, ok := s.shardAt(r.Path); ok {
			times[i] += float64(r.Bytes) / float64(len(s.data))
		}
	}
	return times
}

// percent returns what was sent, in percent of all shards. It leaves out some shards.
func (s *store) percent(except map[int]bool) float64 {
	sum := 0.0
	for i, times := range s.fetches() {
		if !except[i] {
			sum += times
		}
	}
	return 100 * sum / float64(s.copies)
}
