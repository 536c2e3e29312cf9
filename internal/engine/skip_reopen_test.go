package engine_test

import (
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/engine"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storagetest"
)

// Packing opens the files again. Only a later pipeline, which has not seen the bad rows, needs to hear of them.
func TestReopeningDoesNotWarnAboutCachedBadRows(t *testing.T) {
	dir := storagetest.InDirectory(t, storagetest.Tree{"a.jsonl": `{"tokens":[1,2]}` + "\n{\n" + `{"tokens":[3]}` + "\n"})
	cache := t.TempDir()
	for numEarlier := range 2 {
		var warnings []string
		opts := storage.Options{Cache: cache, SkipBad: 1, Skipped: func(error) {}}
		opts.Warn = func(message string) { warnings = append(warnings, message) }
		openDataset(t, engine.Files(dir, opts).Pack(engine.Packing{Length: 4}), engine.Config{BatchSize: 1})
		if got := strings.Count(strings.Join(warnings, "\n"), "first decoded"); got != numEarlier {
			t.Errorf("after %d earlier pipelines, the warnings are %q", numEarlier, warnings)
		}
	}
}
