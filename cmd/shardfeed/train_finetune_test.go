package main

import (
	"encoding/json"
	"errors"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/train/testimages"
	"github.com/shardfeed/shardfeed/trainer/checkpoint"
)

// checkTrainFails checks that a training run fails with an error that contains want.
func checkTrainFails(t *testing.T, want, data string, args ...string) {
	t.Helper()
	_, stderr, status := runShardfeed(t, nil, trainArgs(data, args...)...)
	if status == 0 || strings.Count(stderr, want) != 1 {
		t.Errorf("%q: exit status %d, want one error with %q:\n%s", args, status, want, stderr)
	}
}

func mustLoadCheckpoint(t *testing.T, dir, name string) checkpoint.Checkpoint {
	t.Helper()
	c, err := checkpoint.Load(dir, name, nil)
	if err != nil {
		t.Fatal(err)
	}
	return c
}

// trainSmallResNet trains --model resnet for one step, and returns the file with its weights.
func trainSmallResNet(t *testing.T, data string, classes string) string {
	t.Helper()
	dir := t.TempDir()
	mustTrain(t, data, "--model", "resnet", "--classes", classes, "--nproc", "1", "--steps", "1", "--checkpoint", dir)
	return filepath.Join(dir, "step-1", "model.safetensors")
}

func TestWeightsAreLoadedExceptForHeadOfAnotherSize(t *testing.T) {
	t.Parallel()
	data := testimages.WriteImageDir(t)
	for classes, wantsHead := range map[string]bool{"2": true, "7": false} {
		weights, dir := trainSmallResNet(t, data, classes), t.TempDir()
		_, stderr, status := runShardfeed(t, nil,
			trainArgs(data, "--model", "resnet", "--weights", weights, "--nproc", "2", "--steps", "1", "--checkpoint", dir, "--keep", "0")...)
		wantStderr := ""
		if !wantsHead {
			wantStderr = "--weights: the head fc starts from random values, because its shape is [7 64] in the file, but [2 64] for 2 classes\n"
		}
		if status != 0 || strings.TrimPrefix(stderr, "shardfeed: ") != wantStderr {
			t.Fatalf("exit status %d and the output %q, want 0 and %q", status, stderr, wantStderr)
		}
		given, err := checkpoint.ReadFile(weights)
		if err != nil {
			t.Fatal(err)
		}
		givenValues := map[string][]float32{}
		for _, tensor := range given {
			givenValues[tensor.Name] = tensor.Data
		}
		for _, initial := range mustLoadCheckpoint(t, dir, "step-0").Tensors {
			wantLoaded := wantsHead || !strings.HasPrefix(initial.Name, "fc.")
			if !strings.HasPrefix(initial.Name, "optimizer.") && slices.Equal(initial.Data, givenValues[initial.Name]) != wantLoaded {
				t.Errorf("with %s classes in the file, %s was loaded: %t, want %t", classes, initial.Name, !wantLoaded, wantLoaded)
			}
		}
	}
}

func TestFineTuningFlagsRejectBadInput(t *testing.T) {
	t.Parallel()
	photos, arrays := testimages.WriteImageDir(t), writeSmallDataset(t)
	weights, truncated := trainSmallResNet(t, photos, "2"), filepath.Join(t.TempDir(), "truncated")
	content, err := os.ReadFile(weights)
	if err := errors.Join(err, os.WriteFile(truncated, content[:len(content)/2], 0o666)); err != nil {
		t.Fatal(err)
	}
	for _, fraction := range []string{"0", "1", "20", "-0.1", "NaN"} {
		checkTrainFails(t, "invalid --holdout "+fraction+": must be greater than 0 and less than 1", photos, "--holdout", fraction)
	}
	checkTrainFails(t, "--holdout 0.99 leaves nothing to train on", photos, "--holdout", "0.99")
	checkTrainFails(t, "--holdout applies only to data without a test split", arrays, "--holdout", "0.1")
	checkTrainFails(t, "--augment requires --image-size", photos, "--augment")
	checkTrainFails(t, "--augment requires image files", arrays, "--augment", "--image-size", "8")
	checkTrainFails(t, "--normalize requires image files", arrays, "--normalize")
	checkTrainFails(t, "--weights "+photos+" is a directory", photos, "--weights", photos)
	checkTrainFails(t, "--weights: ", photos, "--weights", truncated+".missing", "--nproc", "2")
	checkTrainFails(t, "--weights: "+truncated+": invalid safetensors header: the file is truncated", photos, "--weights", truncated, "--nproc", "2")
	checkTrainFails(t, "does not match --model mlp: unexpected tensors: conv1.weight", photos, "--weights", weights, "--nproc", "2")
}

// A run whose settings come from a configuration file records them, and resumes exactly, also without the weights file.
// Flags that would change its held-out rows or its inputs are errors.
func TestFineTuningRunResumesOnlyWithItsFlags(t *testing.T) {
	t.Parallel()
	data, dir := testimages.WriteImageDir(t), t.TempDir()
	weights, config := trainSmallResNet(t, data, "7"), filepath.Join(t.TempDir(), "train.toml")
	text := "model = 'resnet'\nimage-size = 8\naugment = true\nnormalize = true\nholdout = 0.25\nnproc = 2\nweights = '" + weights + "'\n"
	if err := os.WriteFile(config, []byte(text), 0o666); err != nil {
		t.Fatal(err)
	}
	want := mustTrain(t, data, "--config", config)
	if want.summary.Samples != 15 {
		t.Errorf("%d of 60 images were held out, want 15", want.summary.Samples)
	}
	resume := []string{"--config", config, "--checkpoint", dir, "--resume"}
	got := mustTrain(t, data, append(resume, "--steps", "1")...).losses
	if err := os.Remove(weights); err != nil {
		t.Fatal(err)
	}
	for flag, want := range map[string]string{
		"--holdout=0.1":     "--holdout 0.1 would move rows between the held-out set and the training set; set --holdout 0.25",
		"--holdout=0.5":     "set --holdout 0.25 to resume",
		"--augment=false":   "add --augment to resume",
		"--normalize=false": "add --normalize to resume",
		"--weights=other":   "not from --weights other",
	} {
		checkTrainFails(t, want, data, append(resume, flag, "--allow-changes")...)
	}
	maps.Copy(got, mustTrain(t, data, append(resume, "--steps", "2")...).losses)
	maps.Copy(got, mustTrain(t, data, append(resume, "--weights=")...).losses)
	if len(got) != 4 || !maps.Equal(got, want.losses) {
		t.Errorf("the resumed run has the losses %v, want %v", got, want.losses)
	}

	notes := mustLoadCheckpoint(t, dir, checkpoint.Latest).Notes
	wantNotes := map[string]string{
		"model": "resnet", "image-size": "8", "augment": "true", "normalize": "true", "holdout": "0.25", "weights": weights, "classes": `["a","b"]`,
	}
	if !maps.Equal(notes, wantNotes) {
		t.Errorf("the checkpoint has the notes %v, want %v", notes, wantNotes)
	}
}

// Held-out rows stay out of training when the data changes, even with --allow-changes, and even if the checkpoint is
// from a release that wrote no notes.
func TestResumeNeverTrainsOnHeldOutRows(t *testing.T) {
	t.Parallel()
	data, current, old := t.TempDir(), t.TempDir(), t.TempDir()
	testimages.WriteClass(t, filepath.Join(data, "train", "dark"), 40, false)
	testimages.WriteClass(t, filepath.Join(data, "train", "light"), 200, false)
	mustTrain(t, data, "--nproc", "1", "--steps", "1", "--checkpoint", current)
	saved, err := checkpoint.Load(current, checkpoint.Latest, new(map[string]json.RawMessage))
	saved.Notes = nil
	if err := errors.Join(err, checkpoint.Save(old, saved, 0), checkpoint.Unlock(old)); err != nil {
		t.Fatal(err)
	}
	resume := func(dir string, args ...string) []string {
		return append(args, "--nproc", "1", "--checkpoint", dir, "--resume", "--allow-changes")
	}
	checkTrainFails(t, "set --holdout 0.1 to resume", data, resume(old, "--holdout", "0.05")...)
	checkTrainFails(t, "omit --normalize to resume", data, resume(old, "--normalize")...)

	testimages.WriteClass(t, filepath.Join(data, "test", "dark"), 40, false)
	checkTrainFails(t, "the held-out rows would enter training", data, resume(current)...)
	checkTrainFails(t, "other rows are held out for testing", data, resume(old)...)

	if err := os.Rename(filepath.Join(data, "test", "dark"), filepath.Join(data, "train", "more")); err != nil {
		t.Fatal(err)
	}
	if err := os.Remove(filepath.Join(data, "test")); err != nil {
		t.Fatal(err)
	}
	checkTrainFails(t, "other rows are held out for testing", data, resume(current)...)
}
