package main

import (
	"context"
	"os"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/measuring/child"
	"github.com/shardfeed/shardfeed/internal/testsupport/long"
	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

// TestMain runs the tests, or a task if a measure started the test binary as a subprocess.
func TestMain(m *testing.M) {
	if child.HasTask() {
		main()
		return
	}
	os.Exit(m.Run())
}

func TestMissedTargetIsMarkedAndFails(t *testing.T) {
	defer func(all []measure) { measures = all }(measures)
	measures = []measure{{name: "remote", run: func(_ context.Context, _ config, report func(...result)) error {
		report(resultWithTarget("idle", 0, 0.1, "cores"), resultWithTarget("start", 6, 5, "s"))
		return nil
	}}}
	var out strings.Builder
	err := config{}.run(t.Context(), &out, []string{"remote"})
	want := "remote, idle: 0 cores, needed: at most 0.1\nremote, start: 6 s, needed: at most 5, missed\n"
	if err == nil || out.String() != want {
		t.Errorf("got %q, %v; want %q and an error", &out, err, want)
	}
}

// The growth measure reports seconds and megabytes, and removes its files.
func TestGrowthReportsTimeAndMemory(t *testing.T) {
	long.Test(t)
	keys := &growthCases[2]
	defer func(small, large tableSize) { keys.small, keys.large = small, large }(keys.small, keys.large)
	keys.small, keys.large = tableSize{100, 5, 100, 1}, tableSize{100, 5, 100, 2}
	c := config{Only: "csv/keys", Runs: 1, Dir: t.TempDir(), Program: os.Args[:1]}
	var got []string
	err := measureGrowth(t.Context(), c, func(results ...result) {
		for _, r := range results {
			if r.Value <= 0 || r.Target <= 0 {
				t.Errorf("invalid values: %v", r)
			}
			got = append(got, r.Label+" "+r.Unit)
		}
	})
	if err != nil {
		t.Fatal(err)
	}
	if left, _ := os.ReadDir(c.Dir); strings.Join(got, ", ") != "csv/keys s, csv/keys MB" || len(left) > 0 {
		t.Errorf("got results %q and leftover files %v, want csv/keys in s and MB, and no files", got, left)
	}
}
