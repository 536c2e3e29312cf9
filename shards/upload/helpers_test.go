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
	"github.com/shardfeed/shardfeed/internal/files/job"
	"github.com/shardfeed/shardfeed/internal/testsupport/testserver"
	"github.com/shardfeed/shardfeed/shards"
	"github.com/shardfeed/shardfeed/shards/internal/manifest"
	"github.com/shardfeed/shardfeed/shards/upload"
)

// store is a bucket whose output is the prefix out.
type store struct {
	*testserver.Bucket
	server *testserver.Server
	url    string
	temp   string // the local directory of attempts
}

func newStore(t *testing.T) *store {
	s := &store{Bucket: &testserver.Bucket{}, temp: t.TempDir()}
	s.server = testserver.StartS3(t, s.Bucket)
	s.url = "s3://" + s.Name + "/out"
	t.Setenv("SHARDFEED_CACHE", t.TempDir())
	t.Setenv("TMPDIR", s.temp)
	return s
}

// alias returns another URL of the output, whose requests go through their own fault.
func (s *store) alias(t *testing.T, fault testserver.Fault) string {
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

func (s *store) clear() {
	for _, key := range s.Keys() {
		s.Delete(key)
	}
}

// objects returns the contents of the bucket by key.
func (s *store) objects() map[string]string {
	all := map[string]string{}
	for _, key := range s.Keys() {
		content, _ := s.Get(key)
		all[key] = string(content)
	}
	return all
}

// download copies the output as a sync tool does.
func (s *store) download(t *testing.T) string {
	dir := t.TempDir()
	for key, content := range s.objects() {
		name := filepath.Join(dir, key)
		check(t, os.MkdirAll(filepath.Dir(name), 0o777))
		check(t, os.WriteFile(name, []byte(content), 0o666))
	}
	return filepath.Join(dir, "out")
}

// refuse is what a killed process gets for its requests: none has an effect, and none is repeated.
var refuse = testserver.Status(http.StatusBadRequest, "Killed")

// killAt refuses all requests from number n on.
func killAt(n int) testserver.Fault {
	return func(i int, w http.ResponseWriter, r *http.Request) http.ResponseWriter {
		if i < n {
			return w
		}
		return refuse(i, w, r)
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
		t.Fatalf("got the error %v, want %q", err, text)
	}
}

// column returns rows that have a number, which also decides their length.
func column(values ...int64) batch.Column {
	rows := make([][]int64, len(values))
	for i, v := range values {
		rows[i] = slices.Repeat([]int64{v}, 1+int(v/100))
	}
	return batch.Ragged("v", rows)
}

// create writes a table of one row a shard.
func create(path string, values ...int64) error {
	w, err := shards.Create(path, shards.WriterConfig{RowsPerShard: 1})
	if err != nil {
		return err
	}
	defer w.Abort()
	if err := w.Write(column(values...)); err != nil {
		return err
	}
	return w.Close()
}

// read returns the number of each row.
func read(path string, opts shards.Options) (values []int64, err error) {
	if opts.Warn == nil {
		opts.Warn = func(string) {}
	}
	table, err := shards.Open(path, opts)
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
	got, err := read(path, shards.Options{})
	if err != nil || !slices.Equal(got, want) {
		t.Fatalf("%s has %v, error %v, want %v", path, got, err, want)
	}
}

// writer runs attempts whose shards have one row. Shard i of part p has the number base+10*p+i.
type writer struct {
	upload.Config
	base   int64
	shards int
	local  map[int64]string // see localTables
}

// localTables returns a table for each number that writers with these bases need.
func localTables(t *testing.T, bases ...int64) map[int64]string {
	dirs, root := map[int64]string{}, t.TempDir()
	for _, base := range bases {
		for _, v := range []int64{0, 1, 2, 10, 11, 12} {
			dirs[base+v] = filepath.Join(root, fmt.Sprint(base+v))
			check(t, create(dirs[base+v], base+v))
		}
	}
	return dirs
}

func (w writer) add(a *upload.Attempt, i int) error {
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

// run does what is left of the part. The file .notes gets the note of each shard.
func (w writer) run(ctx context.Context, url string) (complete bool, err error) {
	a, err := upload.Begin(ctx, url, w.Config)
	if err != nil {
		return false, err
	}
	defer a.Close()
	return job.Run(job.Steps{
		Finished: a.Finished,
		Work: func() error {
			for i := len(a.Part().Shards); i < w.shards; i++ {
				if err := w.add(a, i); err != nil {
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

// listedKeys returns the keys of the shards that the index.json in dir lists.
func listedKeys(t *testing.T, objects map[string]string, dir string) (keys []string) {
	t.Helper()
	index, err := manifest.Parse(dir, []byte(objects[dir+"index.json"]))
	check(t, err)
	for _, shard := range index.Shards {
		keys = append(keys, dir+shard.Name)
	}
	return keys
}
