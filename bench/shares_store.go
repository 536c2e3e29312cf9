package bench

import (
	"bytes"
	"context"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/testserver"
	"github.com/shardfeed/shardfeed/shards"
)

// checkIDs fails unless a batch has the right rows of shards with this many rows.
func checkIDs(b *batch.Batch, rows int) error {
	for i, id := range batch.View[int64](b.Column("id")) {
		if int(id) != b.Samples[i]%rows {
			return fmt.Errorf("sample %d has the id %d", b.Samples[i], id)
		}
	}
	return nil
}

// store is a loopback server with many copies of a shard, and their index.
type store struct {
	shardFile
	server *testserver.Server
	dir    string // for the index and for caches
	copies int
}

const indexName = "data.index"

// newStore starts a store, with a temporary directory below dir. The caller closes it.
func newStore(ctx context.Context, dir string, file shardFile, copies int) (*store, error) {
	dir, err := tempDir(dir, "shares-")
	if err != nil {
		return nil, err
	}
	s := &store{shardFile: file, dir: dir, copies: copies}
	s.server = testserver.Start(nil, s)
	pattern := fmt.Sprintf("%s/{000000..%06d}.%s", s.server.URL, copies-1, s.suffix)
	opts := shards.Options{Context: ctx, Cache: s.cache(), Warn: func(string) {}}
	if _, err := shards.WriteIndex(pattern, filepath.Join(s.dir, indexName), shards.IndexOptions{Options: opts}); err != nil {
		s.close()
		return nil, err
	}
	return s, nil
}

func (s *store) index() string { return s.server.URL + "/" + indexName }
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
		http.ServeContent(w, r, "", time.Time{}, bytes.NewReader(s.data))
	case r.URL.Path == "/"+indexName:
		http.ServeFile(w, r, filepath.Join(s.dir, indexName))
	default:
		http.NotFound(w, r)
	}
}

// reset empties the cache, and forgets what was sent.
func (s *store) reset() error {
	s.server.Reset()
	return os.RemoveAll(s.cache())
}

// percent returns what was sent, in percent of all shards. It leaves out some shards.
func (s *store) percent(except map[int]bool) float64 {
	sum := int64(0)
	for _, r := range s.server.Requests("") {
		if i, ok := s.shardAt(r.Path); ok && !except[i] {
			sum += r.Bytes
		}
	}
	return 100 * float64(sum) / float64(s.copies) / float64(len(s.data))
}
