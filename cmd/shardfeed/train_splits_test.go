//go:build !race

package main

import (
	"encoding/json"
	"errors"
	"maps"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/train/testimages"
	"github.com/shardfeed/shardfeed/internal/testsupport/long"
	"github.com/shardfeed/shardfeed/trainer/checkpoint"
)

func TestTrainSelectsEvaluationSplit(t *testing.T) {
	long.Test(t)
	t.Parallel()
	for _, c := range []struct {
		folders []string // directories to fill with white images
		turned  bool
		want    []string
	}{
		{[]string{"val/white"}, false, []string{"100.00 % of 10 images"}}, // "white" is class 0 in val, but class 1 in train
		{[]string{"valid/white"}, false, []string{"100.00 % of 10 images"}},
		{[]string{"dev/white", "test"}, false, []string{"100.00 % of 10 images", "test is not used for testing"}},
		{[]string{"val/images"}, false, []string{"of 2 images", "the split has no label column"}},
		{[]string{"val/gray"}, false, []string{"of 2 images", `class "gray" does not appear in the training data`}},
		{nil, true, []string{"100.00 % of 2 images"}},
	} {
		data := t.TempDir()
		testimages.WriteClass(t, filepath.Join(data, "train/black"), 0, false)
		testimages.WriteClass(t, filepath.Join(data, "train/white"), 255, c.turned)
		for _, folder := range c.folders {
			testimages.WriteClass(t, filepath.Join(data, folder), 255, false)
		}
		stdout, stderr, status := runShardfeed(t, nil, "train", "--data", data, "--global-batch", "6", "--nproc", "1", "--lr", "0.01")
		for _, want := range c.want {
			if status != 0 || !strings.Contains(stdout+stderr, want) {
				t.Errorf("%v, turned %t: status %d, want %q in\n%s%s", c.folders, c.turned, status, want, stdout, stderr)
			}
		}
	}
}

// Data version 1 did not recognize a "val" directory as an evaluation split. A checkpoint saved with that version
// must keep holding out the same training samples every time it is resumed.
func TestResumeFromDataVersion1KeepsHoldoutSet(t *testing.T) {
	long.Test(t)
	t.Parallel()
	testResumeKeepsHoldout(t, "val", func(state map[string]json.RawMessage) { delete(state, "options") })
}

// Data version 2 did not recognize a "testing" directory as an evaluation split. A checkpoint saved with that version
// must keep holding out the same training samples every time it is resumed.
func TestResumeFromDataVersion2KeepsHoldoutSet(t *testing.T) {
	long.Test(t)
	t.Parallel()
	testResumeKeepsHoldout(t, "testing", func(state map[string]json.RawMessage) {
		state["options"] = regexp.MustCompile(`("data-version":\s*)"3"`).ReplaceAll(state["options"], []byte(`$1"2"`))
	})
}

// testResumeKeepsHoldout checks that a run resumed from an old checkpoint keeps its train/holdout split after
// splitDir is added to the dataset. downgrade rewrites the saved state to an earlier data version.
func testResumeKeepsHoldout(t *testing.T, splitDir string, downgrade func(state map[string]json.RawMessage)) {
	data, first, second := t.TempDir(), t.TempDir(), t.TempDir()
	writeImages(t, filepath.Join(data, "train"), trainRows, batch.Int32)
	mustTrain(t, data, "--nproc", "1", "--steps", "1", "--checkpoint", first)
	var state map[string]json.RawMessage
	saved, err := checkpoint.Load(first, checkpoint.Latest, &state)
	if err != nil {
		t.Fatal(err)
	}
	downgrade(state)
	saved.State = state
	if err := errors.Join(checkpoint.Save(second, saved, 0), checkpoint.Unlock(second)); err != nil {
		t.Fatal(err)
	}
	resume := func(dir string) map[[2]int]float64 {
		losses := map[[2]int]float64{}
		for _, steps := range []string{"2", "3"} {
			maps.Copy(losses, mustTrain(t, data, "--nproc", "1", "--steps", steps, "--checkpoint", dir, "--resume").losses)
		}
		return losses
	}
	want := resume(first)
	writeImages(t, filepath.Join(data, splitDir), testRows, batch.Int32)
	if got := resume(second); len(got) != 2 || !maps.Equal(got, want) {
		t.Errorf("losses %v, want %v", got, want)
	}
}

// If a checkpoint was trained on all splits combined, resuming it without --split "*" fails with an error that
// suggests that flag.
func TestResumeOnCombinedSplitsRequiresFlag(t *testing.T) {
	t.Parallel()
	data, dir := t.TempDir(), t.TempDir()
	writeImages(t, filepath.Join(data, "train2017"), trainRows, batch.Int32)
	writeImages(t, filepath.Join(data, "val2017"), 2*trainRows, batch.Int32)
	args := []string{"train", "--data", data, "--nproc", "1", "--checkpoint", dir, "--resume", "--steps", "1"}
	if _, stderr, status := runShardfeed(t, nil, append(args, "--split", "*")...); status != 0 {
		t.Fatal(stderr)
	}
	if _, stderr, status := runShardfeed(t, nil, args...); status != 1 || !strings.Contains(stderr, "the data has changed") {
		t.Errorf("status %d: %s", status, stderr)
	}
	if _, stderr, status := runShardfeed(t, nil, append(args, "--split", "*")...); status != 0 {
		t.Errorf("with the same split, status %d: %s", status, stderr)
	}
}
