package compat

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/pipeline"
	"github.com/shardfeed/shardfeed/pipeline/results"
	"github.com/shardfeed/shardfeed/shards"
)

var errInterrupted = errors.New("interrupted")

const allSteps = 3 // the number of steps in the job of writeResults

// writeResults runs a job of three steps, whose results are the row numbers 0 to 5, and returns the steps that it
// processed. The job fails with errInterrupted when it reaches the step stop.
func writeResults(t *testing.T, out string, stop int) (steps []int, err error) {
	return writeResultsWithHook(t, out, func(step int, _ string) error {
		if step == stop {
			return errInterrupted
		}
		return nil
	})
}

// writeResultsWithHook runs the job of writeResults, and calls beforeStep with each step and the input file's path.
func writeResultsWithHook(t *testing.T, out string, beforeStep func(step int, input string) error) (steps []int, err error) {
	dir := t.TempDir()
	writeFiles(t, dir, map[string]string{"numbers.csv": "x\n10\n11\n12\n13\n14\n15\n"})
	cfg := pipeline.Config{GlobalBatch: 2, Order: "sequential"}
	cfg.Cache = t.TempDir()
	input := filepath.Join(dir, "numbers.csv")
	data, err := pipeline.Files(input, shards.Options{}).Open(t.Context(), cfg)
	check(t, err)
	defer data.Close()
	err = results.Write(t.Context(), out, data, results.Config{Fingerprint: "model"}, func(_ context.Context, b *batch.Batch) ([]int, error) {
		if err := beforeStep(b.Index, input); err != nil {
			return nil, err
		}
		steps = append(steps, b.Index)
		return slices.Clone(b.Samples), nil
	})
	return steps, err
}

// A job resumes in a result directory that an earlier release wrote, and processes only the missing steps.
func TestOldResultDirectoriesResume(t *testing.T) {
	cases := []struct {
		name      string
		doneSteps int
		wantSteps []int
	}{{"unfinished", 1, []int{1, 2}}, {"finished", allSteps, nil}}
	forReleasesSince(t, eleventh, func(t *testing.T, r release) {
		for _, c := range cases {
			t.Run(c.name, func(t *testing.T) {
				name := "results/" + c.name
				if r.isRecording() {
					if _, err := writeResults(t, r.path(name), c.doneSteps); !errors.Is(err, errInterrupted) {
						check(t, err)
					}
				}
				checkJobFinishes(t, r.copyFixtureDir(t, name), c.wantSteps)
			})
		}
	})
}

// checkJobFinishes resumes the job in out, and checks that it processes wantSteps and leaves the complete results.
func checkJobFinishes(t *testing.T, out string, wantSteps []int) {
	t.Helper()
	steps, err := writeResults(t, out, allSteps)
	check(t, err)
	if !slices.Equal(steps, wantSteps) {
		t.Errorf("the job processed the steps %v, want %v", steps, wantSteps)
	}
	if got, want := readText(t, filepath.Join(out, "rank-0.jsonl")), "0\n1\n2\n3\n4\n5\n"; got != want {
		t.Errorf("the results are %q, want %q", got, want)
	}
}

// recordInterruptedJob leaves a job with one committed step in out.
func recordInterruptedJob(t *testing.T, out string) {
	t.Helper()
	if _, err := writeResults(t, out, 1); !errors.Is(err, errInterrupted) {
		t.Fatalf("the job returned %v, want %v", err, errInterrupted)
	}
}

// A job takes over a result directory whose .unfinished file names an earlier release's run, and removes that file.
func TestOldResultDirectoriesWithMarkerResume(t *testing.T) {
	const name = "results/marked"
	forReleasesSince(t, twelfth, func(t *testing.T, r release) {
		if r.isRecording() {
			recordInterruptedJob(t, r.path(name))
		}
		out := r.copyFixtureDir(t, name)
		marker := filepath.Join(out, ".unfinished")
		if readText(t, marker) == "" {
			t.Fatal("the fixture's .unfinished file contains no run ID")
		}
		checkJobFinishes(t, out, []int{1, 2})
		if _, err := os.Stat(marker); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("os.Stat of the finished job's .unfinished file returned %v, want %v", err, fs.ErrNotExist)
		}
	})
}

// If the input changed while an earlier release ran a job, the job does not resume, even with the original input.
func TestOldInvalidatedResultDirectoriesDoNotResume(t *testing.T) {
	const name = "results/invalidated"
	checkRejected := func(t *testing.T, err error) {
		t.Helper()
		if want := "the input has changed"; err == nil || !strings.Contains(err.Error(), want) {
			t.Fatalf("the job returned %v, want an error that contains %q", err, want)
		}
	}
	forReleasesSince(t, twelfth, func(t *testing.T, r release) {
		if r.isRecording() {
			// A job without committed steps would simply start again, so commit one first.
			recordInterruptedJob(t, r.path(name))
			_, err := writeResultsWithHook(t, r.path(name), func(step int, input string) error {
				if step < allSteps-1 {
					return nil
				}
				return os.WriteFile(input, []byte("x\n20\n"), 0o666)
			})
			checkRejected(t, err)
		}
		_, err := writeResults(t, r.copyFixtureDir(t, name), allSteps)
		checkRejected(t, err)
	})
}
