package upload_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/files/disk"
	"github.com/shardfeed/shardfeed/internal/files/job"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storage/index/manifest"
	"github.com/shardfeed/shardfeed/internal/storage/write"
	"github.com/shardfeed/shardfeed/internal/storage/write/upload"
	"github.com/shardfeed/shardfeed/internal/testsupport/testserver"
)

// testBucket is a bucket on a fake S3 server. Tests upload their output to url, which is the prefix "out".
type testBucket struct {
	*testserver.Bucket
	server *testserver.Server
	url    string
	temp   string // local directory in which upload attempts stage their shards
}

func newTestBucket(t *testing.T) *testBucket {
	s := &testBucket{Bucket: &testserver.Bucket{}, temp: t.TempDir()}
	s.server = testserver.StartS3(t, s.Bucket)
	s.url = "s3://" + s.Name + "/out"
	t.Setenv("SHARDFEED_CACHE", t.TempDir())
	t.Setenv(disk.TempDirVariable, s.temp)
	return s
}

// proxyURL starts a proxy for the bucket and returns the output's URL on that proxy. The proxy injects fault into its
// requests, so other clients of the bucket are unaffected.
func (s *testBucket) proxyURL(t *testing.T, fault testserver.Fault) string {
	front := &testserver.Bucket{}
	testserver.StartS3(t, front).SetFault(func(i int, w http.ResponseWriter, r *http.Request) http.ResponseWriter {
		r.URL.Path = strings.Replace(r.URL.Path, front.Name, s.Name, 1)
		if w = fault(i, w, r); w != nil {
			s.ServeHTTP(w, r)
		}
		return nil
	})
	return "s3://" + front.Name + "/out"
}

func (s *testBucket) deleteAllObjects() {
	for _, key := range s.Keys() {
		s.Delete(key)
	}
}

// objects returns the contents of the bucket by key.
func (s *testBucket) objects() map[string]string {
	all := map[string]string{}
	for _, key := range s.Keys() {
		content, _ := s.Get(key)
		all[key] = string(content)
	}
	return all
}

// download copies every object in the bucket to a temporary directory, like "aws s3 sync", and returns the local path
// of the output.
func (s *testBucket) download(t *testing.T) string {
	dir := t.TempDir()
	for key, content := range s.objects() {
		name := filepath.Join(dir, key)
		check(t, os.MkdirAll(filepath.Dir(name), 0o777))
		check(t, os.WriteFile(name, []byte(content), 0o666))
	}
	return filepath.Join(dir, "out")
}

// rejectAsKilled simulates a killed client: its requests have no effect, and fail with a status that is not retried.
var rejectAsKilled = testserver.Status(http.StatusBadRequest, "Killed")

// killAt returns a fault that simulates a killed client by rejecting every request after the first n.
func killAt(n int) testserver.Fault {
	return func(i int, w http.ResponseWriter, r *http.Request) http.ResponseWriter {
		if i < n {
			return w
		}
		return rejectAsKilled(i, w, r)
	}
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func wantError(t *testing.T, err error, text string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		t.Fatalf("got error %v, want one containing %q", err, text)
	}
}

// newRaggedColumn returns a column with one row per value. The row for value v contains 1+v/100 copies of v.
func newRaggedColumn(values ...int64) batch.Column {
	rows := make([][]int64, len(values))
	for i, v := range values {
		rows[i] = slices.Repeat([]int64{v}, 1+int(v/100))
	}
	return batch.Ragged("v", rows)
}

// writeTable writes a table to path, storing each value in a separate single-row shard.
func writeTable(path string, values ...int64) error {
	w, err := write.Create(path, write.WriterConfig{RowsPerShard: 1})
	if err != nil {
		return err
	}
	defer w.Abort()
	if err := w.Write(newRaggedColumn(values...)); err != nil {
		return err
	}
	return w.Close()
}

// readValues opens the table at path and returns the first value in each row.
func readValues(path string, opts storage.Options) (values []int64, err error) {
	if opts.Warn == nil {
		opts.Warn = func(string) {}
	}
	table, err := storage.Open(path, opts)
	if err != nil {
		return nil, err
	}
	defer table.Close()
	for row := range table.Len() {
		b, err := table.Read(context.Background(), batch.Step{Samples: []int{row}})
		if err != nil {
			return nil, err
		}
		values = append(values, batch.View[int64](b.Column("v"))[0])
		b.Release()
	}
	return values, nil
}

func wantRows(t *testing.T, path string, want ...int64) {
	t.Helper()
	got, err := readValues(path, storage.Options{})
	if err != nil || !slices.Equal(got, want) {
		t.Fatalf("%s has %v, error %v, want %v", path, got, err, want)
	}
}

// partWriter uploads one part of a table as single-row shards. Shard i of part p contains the value base+10*p+i.
type partWriter struct {
	upload.Config
	base   int64
	shards int
	local  map[int64]string // table directories by value, from writeLocalTables
}

// writeLocalTables writes a single-row table for each value that a partWriter with one of the given base values can
// upload. It returns a map from each value to its table's directory.
func writeLocalTables(t *testing.T, bases ...int64) map[int64]string {
	dirs, root := map[int64]string{}, t.TempDir()
	for _, base := range bases {
		for _, v := range []int64{0, 1, 2, 10, 11, 12} {
			dirs[base+v] = filepath.Join(root, fmt.Sprint(base+v))
			check(t, writeTable(dirs[base+v], base+v))
		}
	}
	return dirs
}

func (w partWriter) addShard(a *upload.Attempt, i int) error {
	v := w.base + int64(10*w.Part+i)
	dir := filepath.Join(a.Dir(), fmt.Sprint(v))
	if err := os.CopyFS(dir, os.DirFS(w.local[v])); err != nil {
		return err
	}
	table := ""
	if w.Tables != nil {
		table = w.Tables[i%len(w.Tables)]
	}
	return a.Add(table, dir, json.RawMessage(fmt.Sprint(v)))
}

// run uploads the part's remaining shards and, if all parts are done, joins them into the finished output. The join
// also writes the notes of all shards to the file .notes.
func (w partWriter) run(ctx context.Context, url string) (complete bool, err error) {
	a, err := upload.Begin(ctx, url, w.Config)
	if err != nil {
		return false, err
	}
	defer a.Close()
	return job.Run(job.Steps{
		Finished: a.Finished,
		Work: func() error {
			for i := len(a.Part().Shards); i < w.shards; i++ {
				if err := w.addShard(a, i); err != nil {
					return err
				}
			}
			return a.Done(nil)
		},
		Join: func() (bool, error) {
			parts, err := a.Parts()
			if parts == nil {
				return false, err
			}
			var notes []json.RawMessage
			for _, p := range parts {
				for _, s := range p.Shards {
					notes = append(notes, s.Note)
				}
			}
			text, err := json.Marshal(notes)
			return true, errors.Join(err, a.Join(parts, map[string][]byte{".notes": text}))
		},
		Clean: a.Clean,
	})
}

// manifestShardKeys returns the object keys of the shards listed in dir's index.json.
func manifestShardKeys(t *testing.T, objects map[string]string, dir string) (keys []string) {
	t.Helper()
	index, err := manifest.Parse(dir, []byte(objects[dir+"index.json"]))
	check(t, err)
	for _, shard := range index.Shards {
		keys = append(keys, dir+shard.Name)
	}
	return keys
}
