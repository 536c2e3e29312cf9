package engine_test

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/engine"
)

// If the cache is too small for the data that the first steps need, Open rejects a shuffle of the whole dataset. It
// only warns for a selection of rows, and accepts sequential reading without a warning.
func TestSmallCacheRejectsOnlyFullShuffle(t *testing.T) {
	const files, rows = 8, 64
	dir := t.TempDir()
	var firsts []int
	for i := range files {
		firsts = append(firsts, i*rows)
		if err := os.WriteFile(filepath.Join(dir, fmt.Sprint(i, ".bin")), bytes.Repeat([]byte{7, 0}, rows*1024), 0o666); err != nil {
			t.Fatal(err)
		}
	}
	for want, cfg := range map[int]engine.Config{0: {BatchSize: rows}, files: {Select: firsts}, files * rows: {BatchSize: rows, Order: "sequential"}} {
		warned := false
		cfg.Cache, cfg.CacheSize, cfg.TokenType = t.TempDir(), 500_000, batch.Uint16
		cfg.CopyFiles = true
		cfg.Warn = func(message string) { warned = warned || strings.Contains(message, "larger cache") }
		p, err := engine.Open(t.Context(), dir, cfg)
		if want == 0 && err != nil && strings.Contains(err.Error(), "larger cache") {
			continue
		} else if err != nil {
			t.Fatal(err)
		}
		defer p.Close()
		got := 0
		for b, err := range p.Epoch(t.Context(), 0, 0) {
			if err != nil {
				t.Fatal(err)
			}
			got += b.Rows()
		}
		if got != want || warned != (cfg.Select != nil) { // sequential reading needs only one file at a time
			t.Errorf("%d rows, want %d; warned: %t", got, want, warned)
		}
	}
}
