package bench

import (
	"archive/tar"
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"time"

	"github.com/parquet-go/parquet-go"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/testserver"
	"github.com/shardfeed/shardfeed/shards"
)

// shardFile is the content of a shard. Its column id has the number of each row.
type shardFile struct {
	suffix string
	rows   int
	data   []byte
}

// parquetShard returns a shard with random rows of some bytes.
func parquetShard(rows, size int) (shardFile, error) {
	type row struct {
		ID   int64  `parquet:"id"`
		Data []byte `parquet:"data"`
	}
	random := rand.NewChaCha8([32]byte{})
	return parquetOf(rows, func(id int64) row {
		data := make([]byte, size)
		random.Read(data)
		return row{id, data}
	})
}

func parquetOf[T any](n int, row func(id int64) T) (shardFile, error) {
	rows := make([]T, n)
	for i := range rows {
		rows[i] = row(int64(i))
	}
	var file bytes.Buffer
	err := parquet.Write(&file, rows, parquet.SkipPageBounds("data"), parquet.DataPageStatistics(false))
	return shardFile{"parquet", n, file.Bytes()}, err
}

// tarShard is like parquetShard, for WebDataset.
func tarShard(rows, size int) (shardFile, error) {
	var file bytes.Buffer
	var err error
	w, random, data := tar.NewWriter(&file), rand.NewChaCha8([32]byte{}), make([]byte, size)
	add := func(name string, data []byte) {
		if err == nil {
			err = w.WriteHeader(&tar.Header{Name: name, Mode: 0o644, Size: int64(len(data))})
		}
		if err == nil {
			_, err = w.Write(data)
		}
	}
	for i := range rows {
		random.Read(data)
		add(fmt.Sprintf("%06d.id", i), fmt.Append(nil, i))
		add(fmt.Sprintf("%06d.data", i), data)
	}
	err = errors.Join(err, w.Close())
	return shardFile{"tar", rows, file.Bytes()}, err
}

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
	s := &store{shardFile: file, copies: copies}
	err := os.MkdirAll(dir, 0o777)
	if err == nil {
		s.dir, err = os.MkdirTemp(dir, "shares-")
	}
	if err != nil {
		return nil, err
	}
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
