package suite

import (
	"os"
	"strings"
	"testing"
	"time"
)

// Benchmarks that need a launcher fail with advice if they are named, and are left out of a group.
func TestUnsupportedBenchmarksNameWSL(t *testing.T) {
	dir := t.TempDir()
	run := func(measure string) (results int, err error) {
		c := Config{Workloads: []string{"mnist"}, Measures: []string{measure}, Time: time.Millisecond, Dir: dir, Rows: 100, Program: os.Args[:1]}
		for _, err := range c.Run(t.Context()) {
			if err != nil {
				return results, err
			}
			results++
		}
		return results, nil
	}
	if _, err := run("start/launch"); err == nil || !strings.Contains(err.Error(), "WSL") {
		t.Errorf("start/launch: got error %v, want one that names WSL", err)
	}
	if results, err := run("start"); err != nil || results != 1 {
		t.Errorf("start: got %d results and error %v, want only the result of start/open", results, err)
	}
}
