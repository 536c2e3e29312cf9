//go:build !race

package main

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/testsupport/long"
)

// A run that is stopped and resumed one or more times produces exactly the same losses and accuracies as an
// uninterrupted run.
func TestResumeMatchesUninterruptedRun(t *testing.T) {
	t.Parallel()
	data := writeSmallDataset(t)
	want := mustTrain(t, data)
	allStops := [][]int{{0}, {1}, {5}, {perEpoch - 1}, {perEpoch}, {perEpoch + 1}, {3, 7}, {perEpoch, perEpoch, 20}, {epochs * perEpoch}}
	for _, stops := range long.PickNightly(t, allStops, [][]int{{5}, {perEpoch}}) {
		dir := t.TempDir()
		losses, accuracy := map[[2]int]float64{}, map[int]float64{}
		collect := func(r trainResult) {
			for at, loss := range r.losses {
				if was, ok := losses[at]; ok && was != loss {
					t.Errorf("stops %v: loss at %v after resuming = %v, want %v as before", stops, at, loss, was)
				}
				losses[at] = loss
			}
			maps.Copy(accuracy, r.accuracy)
		}
		for k, stop := range stops {
			more := []string{"--checkpoint", dir, "--checkpoint-every", "4", "--steps", fmt.Sprint(max(1, stop))}
			if k > 0 {
				more = append(more, "--resume")
			}
			r := mustTrain(t, data, more...)
			if r.summary.Steps != max(1, stop) || r.summary.Epochs != max(1, stop)/perEpoch {
				t.Errorf("train stopped at %d reported %d steps and %d epochs, want %d and %d",
					stop, r.summary.Steps, r.summary.Epochs, max(1, stop), max(1, stop)/perEpoch)
			}
			collect(r)
			if stop == 0 { // simulate a kill before the first step was saved
				if err := os.RemoveAll(filepath.Join(dir, "step-1")); err != nil {
					t.Fatal(err)
				}
				if err := os.WriteFile(filepath.Join(dir, "latest"), []byte("step-0\n"), 0o666); err != nil {
					t.Fatal(err)
				}
			}
		}
		r := mustTrain(t, data, "--checkpoint", dir, "--resume")
		collect(r)
		if !maps.Equal(losses, want.losses) || !maps.Equal(accuracy, want.accuracy) {
			t.Errorf("stops %v: the resumed runs gave losses %v and accuracies %v, want %v and %v",
				stops, losses, accuracy, want.losses, want.accuracy)
		}
		if r.summary.Accuracy != want.summary.Accuracy || r.summary.Steps != epochs*perEpoch {
			t.Errorf("stops %v: train reported accuracy %v after %d steps, want %v after %d",
				stops, r.summary.Accuracy, r.summary.Steps, want.summary.Accuracy, epochs*perEpoch)
		}
	}
}

// If the checkpoint directory does not exist yet, --resume starts a new run.
func TestResumeWithoutCheckpointStartsNewRun(t *testing.T) {
	t.Parallel()
	data, dir := writeSmallDataset(t), filepath.Join(t.TempDir(), "new", "dir")
	if r := mustTrain(t, data, "--checkpoint", dir, "--resume", "--steps", "2"); len(r.losses) != 2 {
		t.Errorf("train --resume without a checkpoint ran %d steps, want 2", len(r.losses))
	}
}

// A run that resumes with a different world size reads exactly the remaining samples. Steps that were logged after
// the checkpoint are removed from the sample logs.
func TestResumeWithDifferentWorldSize(t *testing.T) {
	t.Parallel()
	data, dir, logs, whole := writeSmallDataset(t), t.TempDir(), t.TempDir(), t.TempDir()
	mustTrain(t, data, "--nproc", "1", "--samples-log", whole)
	mustTrain(t, data, "--nproc", "4", "--samples-log", logs, "--checkpoint", dir, "--steps", "9")
	// Simulate a killed run that logged steps after its checkpoint and left an incomplete line.
	for _, rank := range []int{1, 3} {
		f, err := os.OpenFile(filepath.Join(logs, fmt.Sprintf("rank-%d.txt", rank)), os.O_APPEND|os.O_WRONLY, 0)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := f.WriteString("0 9 1 2 3\n0 10 4 5 6\n0 1"); err != nil {
			t.Fatal(err)
		}
		f.Close()
	}
	mustTrain(t, data, "--nproc", "2", "--samples-log", logs, "--checkpoint", dir, "--resume", "--steps", "21")
	mustTrain(t, data, "--nproc", "3", "--samples-log", logs, "--checkpoint", dir, "--resume")
	checkSameSamplesPerStep(t, "4, 2 and 3 ranks", readSamplesLog(t, logs), readSamplesLog(t, whole))
}

// A run that resumes from any step, with any world size, reads the same global batches as an uninterrupted run.
func TestTrainResumesFromEveryStep(t *testing.T) {
	long.Test(t)
	t.Parallel()
	data, whole, dir := writeSmallDataset(t), t.TempDir(), t.TempDir()
	one := func(more ...string) []string { return append([]string{"--epochs", "1"}, more...) }
	mustTrain(t, data, one("--samples-log", whole, "--checkpoint", dir, "--checkpoint-every", "1", "--keep", "0")...)
	want := readSamplesLog(t, whole)
	for world := 1; world <= 4; world++ {
		for at := range perEpoch + 1 {
			// Test every world size at the start and end of the epoch, and rotate through the sizes in between.
			if at > 0 && at < perEpoch-1 && at%4 != world-1 {
				continue
			}
			t.Run(fmt.Sprintf("step %d on %d ranks", at, world), func(t *testing.T) {
				t.Parallel()
				from, logs := t.TempDir(), t.TempDir()
				name := fmt.Sprintf("step-%d", at)
				if err := os.CopyFS(filepath.Join(from, name), os.DirFS(filepath.Join(dir, name))); err != nil {
					t.Fatal(err)
				}
				rest := mustTrain(t, data, one("--nproc", fmt.Sprint(world), "--samples-log", logs, "--checkpoint", from, "--resume")...)
				later := maps.Clone(want)
				maps.DeleteFunc(later, func(step [2]int, _ []int) bool { return step[1] < at })
				checkSameSamplesPerStep(t, "resumed", readSamplesLog(t, logs), later)
				if rest.summary.Steps != perEpoch {
					t.Errorf("train --resume reported %d steps, want %d", rest.summary.Steps, perEpoch)
				}
			})
		}
	}
}

// A run can resume with a different global batch size if the number of samples already consumed is a multiple of the
// new size. Otherwise it fails with an error that includes both numbers.
func TestResumeWithDifferentGlobalBatchSize(t *testing.T) {
	t.Parallel()
	data, dir, logs := writeSmallDataset(t), t.TempDir(), t.TempDir()
	mustTrain(t, data, "--samples-log", logs, "--checkpoint", dir, "--steps", "6") // 192 samples
	_, stderr, status := runShardfeed(t, nil, trainArgs(data, "--checkpoint", dir, "--resume", "--global-batch", "40")...)
	if status != 1 || !strings.Contains(stderr, "192") || !strings.Contains(stderr, "40") {
		t.Errorf("train --resume --global-batch 40 exited with status %d and stderr %q, want status 1 and an error that names 192 and 40",
			status, stderr)
	}
	rest := t.TempDir()
	got := mustTrain(t, data, "--samples-log", rest, "--checkpoint", dir, "--resume", "--global-batch", "48", "--epochs", "1")
	if got.summary.Steps != 6+7 { // 317 samples are left
		t.Errorf("train --resume --global-batch 48 reported %d updates, want %d", got.summary.Steps, 6+7)
	}
	var visited []int
	for _, dir := range []string{logs, rest} {
		for _, samples := range readSamplesLog(t, dir) {
			visited = append(visited, samples...)
		}
	}
	slices.Sort(visited)
	if len(visited) != trainRows || len(slices.Compact(visited)) != trainRows {
		t.Errorf("the runs before and after the resume read %d samples, want each of %d once", len(visited), trainRows)
	}
}

// Resuming a run that has already finished prints only the summary, with a null training loss.
func TestResumeFinishedRun(t *testing.T) {
	t.Parallel()
	data, dir := writeSmallDataset(t), t.TempDir()
	mustTrain(t, data, "--checkpoint", dir, "--steps", "2")
	stdout, stderr, status := runShardfeed(t, nil, trainArgs(data, "--checkpoint", dir, "--resume", "--steps", "2")...)
	if status != 0 || !strings.Contains(stdout, `"loss":null`) || strings.Count(stdout, "\n") != 1 {
		t.Errorf("train --resume --steps 2 exited with status %d, stdout %q and stderr %q; want status 0 and one line with a null loss",
			status, stdout, stderr)
	}
}

// With --keep 1, the checkpoint with the best accuracy is kept in addition to the latest one.
func TestTrainKeepsBestCheckpoint(t *testing.T) {
	t.Parallel()
	data, dir := writeSmallDataset(t), t.TempDir()
	// With a high learning rate, the last checkpoint isn't always the best.
	r := mustTrain(t, data, "--epochs", "6", "--checkpoint", dir, "--keep", "1", "--lr", "0.3")
	best, accuracy := 0, 0.0
	for epoch, a := range r.accuracy {
		if a > accuracy || a == accuracy && epoch < best {
			best, accuracy = epoch, a
		}
	}
	text, err := os.ReadFile(filepath.Join(dir, "best"))
	if want := fmt.Sprintf("step-%d\n", (best+1)*perEpoch); err != nil || string(text) != want {
		t.Errorf("best is %q (%v), want %q of the accuracies %v", text, err, want, r.accuracy)
	}
	names, err := filepath.Glob(filepath.Join(dir, "step-*"))
	if wanted := len(slices.Compact([]int{best, 5})); err != nil || len(names) != wanted {
		t.Errorf("train kept the checkpoints %v (error %v), want %d checkpoints", names, err, wanted)
	}
}

// If the latest checkpoint is corrupt, the error explains how to resume from an earlier one. Following those
// instructions reproduces the losses of an uninterrupted run.
func TestResumeWithCorruptLatestCheckpoint(t *testing.T) {
	long.Test(t)
	t.Parallel()
	data := writeSmallDataset(t)
	want := mustTrain(t, data)
	saved := t.TempDir()
	mustTrain(t, data, "--checkpoint", saved, "--checkpoint-every", "3", "--steps", "9", "--keep", "0")
	for name, damage := range map[string]func(dir string) error{
		"latest is half":    func(dir string) error { return os.WriteFile(filepath.Join(dir, "latest"), []byte("step"), 0o666) },
		"step-9 is missing": func(dir string) error { return os.RemoveAll(filepath.Join(dir, "step-9")) },
		"no state":          func(dir string) error { return os.Remove(filepath.Join(dir, "step-9", "state.json")) },
		"half a model": func(dir string) error {
			return os.Truncate(filepath.Join(dir, "step-9", "model.safetensors"), 5000)
		},
	} {
		dir := t.TempDir()
		if err := errors.Join(os.CopyFS(dir, os.DirFS(saved)), damage(dir)); err != nil {
			t.Fatal(err)
		}
		stdout, stderr, status := runShardfeed(t, nil, trainArgs(data, "--checkpoint", dir, "--resume")...)
		latest := filepath.Join(dir, "latest")
		if status != 1 || stdout != "" || !strings.Contains(stderr, "replace the contents of file "+latest+" with one of these names: step-0, step-3, step-6") {
			t.Errorf("%s: train --resume exited with status %d, stdout %q and stderr %q; want status 1, no stdout, and advice to put step-0, step-3 or step-6 in %s",
				name, status, stdout, stderr, latest)
		}
		if err := os.WriteFile(latest, []byte("step-6"), 0o666); err != nil {
			t.Fatal(err)
		}
		rest := mustTrain(t, data, "--checkpoint", dir, "--resume", "--checkpoint-every", "3")
		later := maps.Clone(want.losses)
		maps.DeleteFunc(later, func(at [2]int, _ float64) bool { return at[0] == 0 && at[1] < 6 })
		if !maps.Equal(rest.losses, later) || rest.summary.Accuracy != want.summary.Accuracy {
			t.Errorf("%s: train --resume gave losses %v and accuracy %v, want %v and %v",
				name, rest.losses, rest.summary.Accuracy, later, want.summary.Accuracy)
		}
	}
}
