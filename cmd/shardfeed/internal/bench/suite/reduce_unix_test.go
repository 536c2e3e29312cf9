//go:build unix

package suite

import (
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"
)

func TestSecondTrainingRankIsAProcess(t *testing.T) {
	marker := filepath.Join(t.TempDir(), "started")
	program := []string{"sh", "-c", `touch "$0" && exec "$1"`, marker, os.Args[0]}
	c := Config{Measures: []string{"ddp"}, Time: time.Millisecond, Dir: t.TempDir(), Rows: 100, Program: program}
	var workloads []string
	for r, err := range c.Run(t.Context()) {
		if err != nil {
			t.Fatal(err)
		}
		checkResultIsValid(t, r)
		workloads = append(workloads, r.Workload)
	}
	if want := []string{"mnist, 1 rank", "mnist, 2 ranks"}; !slices.Equal(workloads, want) {
		t.Errorf("got workloads %q, want %q", workloads, want)
	}
	if _, err := os.Stat(marker); err != nil {
		t.Errorf("no process was started: %v", err)
	}
}
