package main

import (
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/train/testimages"
	"github.com/shardfeed/shardfeed/internal/testsupport/long"
)

// writeJPEGClasses writes train and test splits with a dark and a bright class of JPEG files, and returns their parent
// directory.
func writeJPEGClasses(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	for _, split := range []string{"train", "test"} {
		testimages.WriteClass(t, filepath.Join(dir, split, "dark"), 40, false)
		testimages.WriteClass(t, filepath.Join(dir, split, "bright"), 200, false)
	}
	return dir
}

// The standard ResNets train on resized JPEG files, with the model and the precision set in a configuration file. A
// resumed run has exactly the losses of an uninterrupted one.
func TestStandardResNetsTrainOnJPEGFilesAndResume(t *testing.T) {
	long.Test(t)
	t.Parallel()
	data := writeJPEGClasses(t)
	for _, model := range long.PickNightly(t, []string{"resnet18", "resnet34"}, []string{"resnet18"}) {
		t.Run(model, func(t *testing.T) {
			dir, config := t.TempDir(), filepath.Join(t.TempDir(), "train.toml")
			text := "model = '" + model + "'\nprecision = 'float32'\nimage-size = 12\nnproc = 1\n"
			if err := os.WriteFile(config, []byte(text), 0o666); err != nil {
				t.Fatal(err)
			}
			want := mustTrain(t, data, "--config", config).losses
			got := mustTrain(t, data, "--config", config, "--checkpoint", dir, "--steps", "1").losses
			state, err := os.ReadFile(filepath.Join(dir, "step-1", "state.json"))
			if err != nil || !strings.Contains(string(state), `"`+model+`"`) {
				t.Errorf("the checkpoint does not record --model %s: %v\n%s", model, err, state)
			}
			maps.Copy(got, mustTrain(t, data, "--config", config, "--checkpoint", dir, "--resume").losses)
			if len(want) != epochs || !maps.Equal(got, want) {
				t.Errorf("the resumed run has the losses %v, want %v for %d steps", got, want, epochs)
			}
		})
	}
}

// The last stage of ResNet-18 reduces a small image to one pixel, so batch normalization needs two samples in each batch.
// The error names the flag that drops a last batch of one sample, and that flag works.
func TestResNetWithLastBatchOfOneSample(t *testing.T) {
	long.Test(t)
	t.Parallel()
	data, args := writeJPEGClasses(t), []string{"--model", "resnet18", "--nproc", "1", "--epochs", "1", "--global-batch", "19"}
	const want = "drop incomplete batches with --drop-last"
	if _, stderr, status := runShardfeed(t, nil, trainArgs(data, args...)...); status != 1 || !strings.Contains(stderr, want) {
		t.Errorf("exit status %d, want 1 and an error with %q:\n%s", status, want, stderr)
	}
	if got := mustTrain(t, data, append(args, "--drop-last")...); got.summary.Steps != 1 {
		t.Errorf("the run took %d steps, want 1", got.summary.Steps)
	}
}

func TestCompareAcceptsResNetAndPrecision(t *testing.T) {
	long.Test(t)
	t.Parallel()
	stdout, stderr, status := runShardfeed(t, nil, "train", "--data", writeJPEGClasses(t), "--image-size", "12", "--steps", "1",
		"--model", "resnet18", "--precision", "float32", "--compare", "1,2+syncbn", "--out", t.TempDir())
	if status != 0 || !strings.Contains(stdout, "\n2+syncbn ") {
		t.Errorf("exit status %d, want a table with a row for 2+syncbn:\n%s%s", status, stdout, stderr)
	}
}

// A checkpoint records a precision other than the default, but resumes with any. On CPUs, tf32 and float32 are the same.
func TestTrainResumesWithAnotherPrecision(t *testing.T) {
	t.Parallel()
	data, dir := writeSmallDataset(t), t.TempDir()
	want := mustTrain(t, data, "--nproc", "1", "--steps", "4").losses
	got := mustTrain(t, data, "--nproc", "1", "--steps", "2", "--checkpoint", dir, "--precision", "float32").losses
	maps.Copy(got, mustTrain(t, data, "--nproc", "1", "--steps", "4", "--checkpoint", dir, "--resume").losses)
	if !maps.Equal(got, want) {
		t.Errorf("the resumed run has the losses %v, want %v", got, want)
	}
	for step, want := range map[string]bool{"step-2": true, "step-4": false} {
		state, err := os.ReadFile(filepath.Join(dir, step, "state.json"))
		if got := strings.Contains(string(state), `"precision"`); err != nil || got != want {
			t.Errorf("%s records the precision: %t (%v), want %t", step, got, err, want)
		}
	}
}

// However the ranks are started, bfloat16 on CPUs is reported once, and before the dataset is opened.
func TestTrainRejectsBFloat16OnCPUs(t *testing.T) {
	t.Parallel()
	missing, flag := filepath.Join(t.TempDir(), "missing"), []string{"--precision", "bfloat16"}
	meeting := "file://" + filepath.ToSlash(filepath.Join(t.TempDir(), "meet")) + "?world_size=2&rank=1"
	for name, c := range map[string]struct{ env, args []string }{
		"one rank":              {nil, slices.Concat(flag, []string{"--device", "cpu", "--nproc", "1"})},
		"automatic device":      {nil, flag},
		"goroutines":            {goroutinesEnv, flag},
		"comparison":            {nil, slices.Concat(flag, []string{"--compare", "1,2", "--out", t.TempDir()})},
		"manually started rank": {nil, slices.Concat(flag, []string{"--device", "cpu", "--init-method", meeting})},
		"environment variable":  {[]string{"SHARDFEED_PRECISION=bfloat16"}, nil},
	} {
		_, stderr, status := runShardfeed(t, append([]string{"CUDA_VISIBLE_DEVICES="}, c.env...), trainArgs(missing, c.args...)...)
		const want = "--precision bfloat16 requires a GPU, but the CPU was selected ("
		if status != 2 || strings.Count(stderr, want) != 1 {
			t.Errorf("%s: exit status %d, want 2 and one error with %q:\n%s", name, status, want, stderr)
		}
	}
}
