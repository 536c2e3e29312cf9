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
	"github.com/shardfeed/shardfeed/trainer/checkpoint"
)

func TestTrainSplits(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		folders []string // of white images
		turned  bool
		want    []string
	}{
		{[]string{"val/white"}, false, []string{"100.00 % of 10 images"}}, // class 0 here, and 1 in train
		{[]string{"valid/white"}, false, []string{"100.00 % of 10 images"}},
		{[]string{"dev/white", "test"}, false, []string{"100.00 % of 10 images", "test is not used for testing"}},
		{[]string{"val/images"}, false, []string{"of 2 images", `class "images" does not appear in the training data`}},
		{nil, true, []string{"100.00 % of 2 images"}},
	} {
		data := t.TempDir()
		testimages.WriteClass(t, filepath.Join(data, "train/black"), 0, false)
		testimages.WriteClass(t, filepath.Join(data, "train/white"), 255, c.turned)
		for _, folder := range c.folders {
			testimages.WriteClass(t, filepath.Join(data, folder), 255, false)
		}
		stdout, stderr, status := shardfeed(t, nil, "train", "--data", data, "--global-batch", "6", "--nproc", "1", "--lr", "0.01")
		for _, want := range c.want {
			if status != 0 || !strings.Contains(stdout+stderr, want) {
				t.Errorf("%v, turned %t: status %d, want %q in\n%s%s", c.folders, c.turned, status, want, stdout, stderr)
			}
		}
	}
}

// A run of data version 1 keeps its holdout beside a folder val, however often it resumes.
func TestResumeVersion1(t *testing.T) {
	t.Parallel()
	testKeepsHoldout(t, "val", func(state map[string]json.RawMessage) { delete(state, "options") })
}

func TestResumeVersion2(t *testing.T) {
	t.Parallel()
	testKeepsHoldout(t, "testing", func(state map[string]json.RawMessage) {
		state["options"] = regexp.MustCompile(`("data-version":\s*)"3"`).ReplaceAll(state["options"], []byte(`$1"2"`))
	})
}

// testKeepsHoldout resumes a run beside a new folder. age gives its state an earlier data version.
func testKeepsHoldout(t *testing.T, folder string, age func(state map[string]json.RawMessage)) {
	data, first, second := t.TempDir(), t.TempDir(), t.TempDir()
	writeImages(t, filepath.Join(data, "train"), trainRows, batch.Int32)
	mustTrain(t, data, "--nproc", "1", "--steps", "1", "--checkpoint", first)
	var state map[string]json.RawMessage
	saved, err := checkpoint.Load(first, checkpoint.Latest, &state)
	if err != nil {
		t.Fatal(err)
	}
	age(state)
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
	writeImages(t, filepath.Join(data, folder), testRows, batch.Int32)
	if got := resume(second); len(got) != 2 || !maps.Equal(got, want) {
		t.Errorf("losses %v, want %v", got, want)
	}
}

// A run that has trained on joined splits is refused, with the flag that joins them.
func TestResumeJoinedSplits(t *testing.T) {
	t.Parallel()
	data, dir := t.TempDir(), t.TempDir()
	writeImages(t, filepath.Join(data, "train2017"), trainRows, batch.Int32)
	writeImages(t, filepath.Join(data, "val2017"), 2*trainRows, batch.Int32)
	args := []string{"train", "--data", data, "--nproc", "1", "--checkpoint", dir, "--resume", "--steps", "1"}
	if _, stderr, status := shardfeed(t, nil, append(args, "--split", "*")...); status != 0 {
		t.Fatal(stderr)
	}
	if _, stderr, status := shardfeed(t, nil, args...); status != 1 || !strings.Contains(stderr, `set --split to "*"`) {
		t.Errorf("status %d: %s", status, stderr)
	}
}
