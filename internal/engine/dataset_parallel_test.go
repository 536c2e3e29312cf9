package engine_test

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/shardfeed/shardfeed/internal/engine"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/testsupport/testserver"
)

func TestSourcesOpenInParallel(t *testing.T) {
	const sources = 4
	dir := t.TempDir()
	server := testserver.Dir(t, dir)
	var skipped []string // deliberately not guarded by a lock
	opts := storage.Options{SkipBad: 1, Skipped: func(err error) { skipped = append(skipped, err.Error()) }}
	var sets []engine.Dataset
	var asked sync.WaitGroup
	arrive := map[string]func(){}
	for i := range sources {
		name := fmt.Sprintf("/%d.jsonl", i)
		if err := os.WriteFile(filepath.Join(dir, name), []byte("{\"tokens\": [1]}\nbad\n{\"tokens\": [2, 3]}\n"), 0o666); err != nil {
			t.Fatal(err)
		}
		sets = append(sets, engine.Files(server.URL+name, opts))
		asked.Add(1)
		arrive[name] = sync.OnceFunc(asked.Done)
	}
	server.SetFault(testserver.Hook(func(_ http.ResponseWriter, r *http.Request) {
		arrive[r.URL.Path]()
		asked.Wait() // respond only after every source has sent a request
	}))
	cfg := engine.Config{}
	cfg.Cache = t.TempDir()
	p := openDataset(t, engine.Concat(sets...).Pack(engine.Packing{Length: 4}), cfg)
	if p.Len() != sources || len(skipped) < sources {
		t.Fatalf("there are %d packed rows, and %q were skipped", p.Len(), skipped)
	}
	for some := range slices.Chunk(skipped, sources) { // Pack opens the files a second time
		for i, message := range some {
			if !strings.Contains(message, fmt.Sprintf("/%d.jsonl", i)) {
				t.Errorf("the rows were skipped in the order %q", skipped)
			}
		}
	}
}
