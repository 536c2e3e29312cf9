package engine_test

import (
	"strings"
	"sync/atomic"
	"testing"

	"github.com/shardfeed/shardfeed/internal/engine"
)

func TestLongRunOfBadSamplesWarnsOnce(t *testing.T) {
	for name, c := range map[string]struct {
		count, stride int
		drop          bool
		want          int64
	}{
		"short run":    {count: 9, stride: 1},
		"at threshold": {count: 10, stride: 1, want: 1},
		"long run":     {count: 30, stride: 1, want: 1},
		"scattered":    {count: 20, stride: 2},
		"dropped":      {count: 30, stride: 1, drop: true},
	} {
		var bad []int
		for i := range c.count {
			bad = append(bad, 5+i*c.stride)
		}
		var warnings atomic.Int64
		cfg := withSkipBad(len(bad), engine.Config{BatchSize: 4, DropBad: c.drop})
		cfg.Cache, cfg.Skipped = t.TempDir(), func(error) {}
		cfg.Warn = func(message string) {
			if strings.Contains(message, "consecutive bad rows") {
				warnings.Add(1)
			}
		}
		p := openPath(t, writeJPEGs(t, 48, 48, 48, bad), cfg)
		for _, err := range p.Epoch(t.Context(), 0, 0) {
			if err != nil {
				t.Fatal(err)
			}
		}
		if got := warnings.Load(); got != c.want {
			t.Errorf("%s: got %d warnings, want %d", name, got, c.want)
		}
	}
}
