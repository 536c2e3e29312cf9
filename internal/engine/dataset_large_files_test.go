package engine_test

import (
	"bytes"
	"compress/gzip"
	"fmt"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/shardfeed/shardfeed/internal/engine"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/testsupport/long"
	"github.com/shardfeed/shardfeed/internal/testsupport/testserver"
)

func TestStreamingAssignsEachLargeFileToOneRank(t *testing.T) {
	long.Test(t)
	if testing.Short() {
		t.Skip("it decodes files of more than one shard")
	}
	const rows = 140
	var line bytes.Buffer
	w := gzip.NewWriter(&line)
	fmt.Fprintf(w, "{\"input_ids\": [1, 2], \"text\": %q}\n", strings.Repeat("a", 1<<20))
	w.Close()
	file := bytes.Repeat(line.Bytes(), rows)
	server := testserver.Start(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !strings.HasSuffix(r.URL.Path, ".gz") {
			http.NotFound(w, r)
			return
		}
		http.ServeContent(w, r, "", time.Unix(1e9, 0), bytes.NewReader(file))
	}))
	var warnings []string
	url, index := server.URL+"/{a,b}.jsonl.gz", filepath.Join(t.TempDir(), "train.index")
	opts := storage.Options{Cache: t.TempDir(), Warn: func(message string) { warnings = append(warnings, message) }}
	if _, err := storage.WriteIndex(url, index, storage.IndexOptions{Options: opts}); err != nil {
		t.Fatal(err)
	}
	opts.Columns = []string{"input_ids"}
	files := engine.Files(url, opts)
	for name, set := range map[string]engine.Dataset{
		"files":  files,
		"index":  engine.Files(index, opts),
		"select": files.Select([]int{0, rows - 1, rows, 2*rows - 1}),
		"pack":   engine.Concat(files.Pack(engine.Packing{Length: 2})),
	} {
		for seed := range uint64(6) {
			p := openDataset(t, set, engine.Config{World: 2, Order: "streaming", Seed: seed})
			d, read := p.Sampler(), map[int]bool{}
			for step := range d.Batches().Epoch(0, 0) {
				read[2*step.Samples[0]/d.Order.Len()] = true
			}
			if p.Close(); len(read) != 1 {
				t.Errorf("%s, seed %d: one of two ranks reads both files", name, seed)
			}
		}
	}
	t.Setenv("LOCAL_WORLD_SIZE", "2")
	for world, want := range map[int]bool{4: false, 128: true} {
		warnings = nil
		openDataset(t, engine.Files(index, opts), engine.Config{World: world, Order: "streaming", Options: storage.Options{Warn: opts.Warn}}).Close()
		if slices.ContainsFunc(warnings, func(w string) bool { return strings.Contains(w, "shardfeed convert") }) != want {
			t.Errorf("%d machines and 2 files give the warnings %q", world/2, warnings)
		}
	}
	warnings, opts.Cache = nil, t.TempDir()
	openDataset(t, engine.Files(server.URL+"/a.jsonl.gz", opts), engine.Config{World: 4, Options: storage.Options{Warn: opts.Warn}}).Close()
	if len(warnings) != 1 || !strings.Contains(warnings[0], "more than its share") {
		t.Errorf("one large file in the default order gives the warnings %q", warnings)
	}
}
