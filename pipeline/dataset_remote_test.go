package pipeline_test

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/pipeline"
	"github.com/shardfeed/shardfeed/sampler"
	"github.com/shardfeed/shardfeed/shards"
)

func listAsS3(w http.ResponseWriter, dir, prefix string) {
	fmt.Fprint(w, "<ListBucketResult>")
	entries, _ := os.ReadDir(filepath.Join(dir, prefix))
	for _, entry := range entries {
		if info, err := entry.Info(); err == nil {
			fmt.Fprintf(w, "<Contents><Key>%s</Key><Size>%d</Size><LastModified>%s</LastModified></Contents>", prefix+entry.Name(), info.Size(), info.ModTime().UTC().Format(time.RFC3339))
		}
	}
	fmt.Fprint(w, "</ListBucketResult>")
}

// A process reads the endpoint of S3 once, so repeated tests need the same server.
var (
	lastingHandler atomic.Value
	lastingServer  = sync.OnceValue(func() *httptest.Server {
		return httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			lastingHandler.Load().(http.Handler).ServeHTTP(w, r)
		}))
	})
)

func TestPackedMixtureFetchesItsShare(t *testing.T) {
	const files, world = 32, 4
	dir, rows := t.TempDir(), make([][]int32, 20*files)
	for i := range rows {
		rows[i] = slices.Repeat([]int32{int32(i)}, lengthOf(i))
	}
	for _, name := range []string{"web", "code"} {
		name = filepath.Join(dir, name)
		w, err := shards.Create(name, shards.WriterConfig{RowsPerShard: 20})
		if err == nil {
			err = errors.Join(w.Write(batch.Ragged("input_ids", rows), batch.Ragged("labels", rows)), w.Close())
		}
		if err == nil {
			_, err = shards.WriteIndex(name, name+".index", shards.IndexOptions{Options: shards.Options{Cache: t.TempDir()}})
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	var mu sync.Mutex
	fetched := map[string]bool{}
	server := lastingServer()
	lastingHandler.Store(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if prefix := r.URL.Query().Get("prefix"); prefix != "" {
			listAsS3(w, dir, prefix)
			return
		}
		r.URL.Path = strings.TrimPrefix(r.URL.Path, "/bucket")
		if info, err := os.Stat(filepath.Join(dir, r.URL.Path)); err == nil && info.IsDir() {
			http.NotFound(w, r)
			return
		}
		if mu.Lock(); strings.HasSuffix(r.URL.Path, ".arrow") {
			fetched[r.URL.Path] = true
		}
		mu.Unlock()
		http.FileServer(http.Dir(dir)).ServeHTTP(w, r)
	}))
	run := func(prefix, suffix, order string) (tokens [][]int, warnings []string) {
		packed := func(name, strategy string) pipeline.Dataset {
			return pipeline.Files(prefix+"/"+name+suffix, shards.Options{}).Pack(pipeline.Packing{Length: 16, Strategy: strategy})
		}
		cfg := pipeline.Config{BatchSize: 2, Rank: 1, World: world, Order: order}
		cfg.Cache, cfg.Warn = t.TempDir(), func(message string) { warnings = append(warnings, message) }
		p := openSet(t, pipeline.Mix([]pipeline.Dataset{packed("web", "best_fit"), packed("code", "concat")}, []float64{0.7, 0.3}, 0), cfg)
		defer p.Close()
		for b, err := range p.Epochs(t.Context(), 0, 0, 2) {
			if err != nil {
				t.Fatal(err)
			}
			tokens = append(tokens, batch.Append[int](nil, b.Column("labels")))
		}
		return tokens, warnings
	}
	plain := t.TempDir()
	if err := errors.Join(os.CopyFS(plain, os.DirFS(dir)), os.Remove(plain+"/web/.lengths"), os.Remove(plain+"/code/.lengths")); err != nil {
		t.Fatal(err)
	}
	want, _ := run(plain, "", "streaming")
	for name, value := range map[string]string{"ENDPOINT_URL": server.URL, "ENDPOINT_URL_S3": "", "PROFILE": "", "REGION": "us-east-1", "ACCESS_KEY_ID": "key", "SECRET_ACCESS_KEY": "secret", "EC2_METADATA_DISABLED": "true"} {
		t.Setenv("AWS_"+name, value)
	}
	for prefix, suffix := range map[string]string{server.URL: ".index", "s3://bucket": "/"} {
		got, warnings := run(prefix, suffix, "streaming")
		mu.Lock()
		if !reflect.DeepEqual(got, want) || len(fetched) > 2*(files/world+2) || warnings != nil {
			t.Errorf("%s: %d of %d files were fetched, with the warnings %q; same tokens: %t", prefix, len(fetched), 2*files, warnings, reflect.DeepEqual(got, want))
		}
		clear(fetched)
		mu.Unlock()
	}
	if _, warnings := run(server.URL, ".index", ""); len(warnings) != 1 || !strings.Contains(warnings[0], `"streaming"`) {
		t.Errorf("the default order gives the warnings %q", warnings)
	}
}

func TestPackIndexedTokens(t *testing.T) {
	name := filepath.Join(t.TempDir(), "train.bin")
	opts := shards.Options{Documents: true, EndOfText: 9, TokenType: batch.Uint16, Cache: t.TempDir()}
	if err := os.WriteFile(name, batch.Values("", []uint16{1, 2, 9, 3, 9}).Data, 0o666); err != nil {
		t.Fatal(err)
	}
	if _, err := shards.WriteIndex(name, name+".index", shards.IndexOptions{Options: opts}); err != nil {
		t.Fatal(err)
	}
	got := tokenRows(t, pipeline.Files(name+".index", opts).Pack(pipeline.Packing{Length: 8}), pipeline.Config{}, sampler.Cursor{})
	if want := [][][]int{{{0, 1, 2, 9, 3, 9}}}; !reflect.DeepEqual(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
