package main

import (
	"encoding/json"
	"math"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/testsupport/long"
)

// "train --compare 1,2" trains once with each world size. The losses of both runs match those of a standalone run
// with the same options.
func TestCompareMatchesStandaloneRun(t *testing.T) {
	long.Test(t)
	t.Parallel()
	data, out := writeSmallDataset(t), filepath.Join(t.TempDir(), "out")
	// The child runs must ignore SHARDFEED_COMPARE.
	stdout, stderr, status := runShardfeed(t, []string{"SHARDFEED_COMPARE=3"}, trainArgs(data, "--compare", "1,2", "--out", out)...)
	if status != 0 {
		t.Fatal(stderr)
	}
	if stderr != "" {
		t.Errorf("stderr %q", stderr)
	}
	alone, stderr, status := runShardfeed(t, nil, trainArgs(data, "--nproc", "1")...)
	if status != 0 {
		t.Fatal(stderr)
	}
	text, err := os.ReadFile(filepath.Join(out, "compare.json"))
	if err != nil {
		t.Fatal(err)
	}
	var trials []struct {
		Ranks   int
		Summary summary
		Losses  []struct {
			Step int
			Loss float64
		}
		Accuracies []any
	}
	if err := json.Unmarshal(text, &trials); err != nil || len(trials) != 2 {
		t.Fatalf("%d trials, %v", len(trials), err)
	}
	printed := strings.Split(strings.TrimSpace(stdout), "\n")
	want := parseTrainOutput(t, alone)
	for i, tr := range trials {
		s := tr.Summary
		if s.World != i+1 || tr.Ranks != i+1 || len(tr.Losses) != epochs*perEpoch || len(tr.Accuracies) != epochs {
			t.Errorf("%d ranks: summary %+v, %d losses, accuracies %v", i+1, s, len(tr.Losses), tr.Accuracies)
		}
		for n, l := range tr.Losses {
			if alone := want.losses[[2]int{n / perEpoch, n % perEpoch}]; l.Step != n+1 || math.Abs(l.Loss-alone) > 1e-3*alone {
				t.Errorf("%d ranks: loss %+v, alone %v", i+1, l, alone)
			}
		}
		var o struct{ Ranks int }
		if err := json.Unmarshal([]byte(printed[i]), &o); err != nil || o.Ranks != i+1 {
			t.Errorf("printed %q, %v", printed[i], err)
		}
	}
}
