//go:build !race

package main

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/train/testimages"
	"github.com/shardfeed/shardfeed/internal/testsupport/long"
	"github.com/shardfeed/shardfeed/internal/testsupport/needs"
	"github.com/shardfeed/shardfeed/shards"
)

// Invalid flags, environment variables, datasets and checkpoints each cause the expected exit status and an error
// message that identifies the problem.
func TestTrainRejectsInvalidInput(t *testing.T) {
	long.Test(t)
	t.Parallel()
	data, other, temp := writeSmallDataset(t), t.TempDir(), t.TempDir()
	file := filepath.Join(temp, "file")
	if err := os.WriteFile(file, []byte("x = 1\n"), 0o666); err != nil {
		t.Fatal(err)
	}
	used := filepath.Join(temp, "used")
	mustTrain(t, data, "--checkpoint", used, "--steps", "3")
	writeImages(t, filepath.Join(other, "train"), 40, batch.Int32)
	writeImages(t, filepath.Join(other, "test"), 20, batch.Uint8)
	floats, empty := filepath.Join(temp, "floats"), filepath.Join(temp, "empty")
	for dir, image := range map[string]batch.Column{floats: batch.Values("image", []float32{}), empty: batch.Values("image", []uint8{})} {
		w, err := shards.Create(filepath.Join(dir, "train"), shards.WriterConfig{})
		if err != nil {
			t.Fatal(err)
		}
		if err := errors.Join(w.Write(image, batch.Values("label", []uint8{})), w.Close()); err != nil {
			t.Fatal(err)
		}
	}
	rank := []string{"RANK=0", "WORLD_SIZE=1"}
	for _, c := range []struct {
		env    []string
		args   []string
		status int
		says   []string
	}{
		{nil, trainArgs(data, "--nproc", "0"), 2, []string{`"0" for "--nproc"`, "a positive integer"}},
		{nil, trainArgs(data, "--nproc", "33"), 2, []string{"--global-batch (32)", "--nproc", "33"}},
		{nil, trainArgs(data, "--seed", "-1"), 2, []string{"seed"}},
		{nil, trainArgs(data, "--lr", "NaN"), 2, []string{"invalid --lr NaN"}},
		{nil, trainArgs(data, "--momentum", "1"), 2, []string{"invalid --momentum 1"}},
		{nil, trainArgs(data, "--order", "random"), 2, []string{`invalid --order "random"`, "shuffled, interleaved, torch or sequential"}},
		{nil, trainArgs(data, "--resume"), 2, []string{"--checkpoint"}},
		{nil, trainArgs(data, "--no-such"), 2, []string{"no-such"}},
		{nil, trainArgs(data, "extra"), 2, []string{"extra"}},
		{nil, trainArgs(data, "--config", file), 2, []string{file + ":1", "x"}},
		{[]string{"SHARDFEED_EPOCHS=many"}, []string{"train", "--data", data}, 2, []string{"SHARDFEED_EPOCHS", "many"}},
		{rank, trainArgs(data, "--nproc", "1"), 2, []string{"--nproc", "RANK"}},
		{[]string{"RANK=0"}, trainArgs(data), 1, []string{"WORLD_SIZE", "MASTER_ADDR", "MASTER_PORT"}},
		{[]string{"RANK=2", "WORLD_SIZE=2", "MASTER_ADDR=127.0.0.1", "MASTER_PORT=1"}, trainArgs(data), 1, []string{"RANK", "2"}},
		{append(rank, "LOCAL_RANK=0"), trainArgs(data, "--local-rank=1"), 1, []string{"--local-rank=1", "LOCAL_RANK"}},
		{append(rank, "LOCAL_RANK=0"), trainArgs(data, "--local_rank=x"), 2, []string{"local-rank", "x"}},
		{[]string{"SHARDFEED_BLAS=mkl"}, trainArgs(data), 1, []string{"SHARDFEED_BLAS", "mkl", "openblas"}},
		{nil, trainArgs(filepath.Join(temp, "nothing")), 1, []string{filepath.ToSlash(filepath.Join(temp, "nothing")), syscall.ENOENT.Error()}},
		{nil, trainArgs(empty), 1, []string{empty, "has no rows"}},
		{nil, trainArgs(floats), 1, []string{"image float32", "uint8"}},
		{nil, trainArgs(data, "--classes", "5"), 1, []string{"label", "out of range [0, 4]", "--classes", filepath.Join(data, "train")}},
		{nil, trainArgs(data, "--checkpoint", used), 1, []string{used, "step 3", "--resume"}},
		{nil, trainArgs(data, "--checkpoint", used, "--resume", "--seed", "12"), 1, []string{used, "seed", "12", "11"}},
		{nil, trainArgs(data, "--checkpoint", used, "--resume", "--order", "torch"), 1, []string{used, "order", "torch", "keyed"}},
		{nil, trainArgs(data, "--checkpoint", used, "--resume", "--global-batch", "64"), 1, []string{used, "global batch", "64", "32"}},
		{nil, trainArgs(data, "--checkpoint", used, "--resume", "--classes", "11"), 1, []string{used, "fc2", "[10 512]", "[11 512]"}},
		{nil, trainArgs(other, "--checkpoint", used, "--resume"), 1, []string{used, "the number of files is 1 instead of 3", "--allow-changes"}},
		{nil, trainArgs(data, "--checkpoint", filepath.Join(file, "below")), 1, []string{file}},
		{nil, trainArgs(data, "--samples-log", filepath.Join(file, "below")), 1, []string{file, "--samples-log"}},
		{nil, trainArgs(data, "--lr", "1e30"), 1, []string{"is not finite at step", "--lr", "--clip-norm"}},
	} {
		stdout, stderr, status := runShardfeed(t, c.env, c.args...)
		if status != c.status {
			t.Errorf("%v %v: exit status %d, want %d: %s", c.env, c.args[1:], status, c.status, stderr)
		}
		for _, words := range c.says {
			if !strings.Contains(stderr, words) {
				t.Errorf("%v %v: the message does not say %q:\n%s", c.env, c.args[1:], words, stderr)
			}
		}
		if status == 2 && (stdout != "" || !strings.Contains(stderr, "Usage:")) {
			t.Errorf("%v %v: no usage on stderr, or something on stdout:\n%s%s", c.env, c.args[1:], stdout, stderr)
		}
	}
}

func TestTrainRejectsUnwritableCache(t *testing.T) {
	needs.Program(t, "go") // on Windows, the command looks for MNIST before it notices the problem
	t.Parallel()
	file := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(file, nil, 0o666); err != nil {
		t.Fatal(err)
	}
	_, stderr, status := runShardfeed(t, nil, "train", "--cache", filepath.Join(file, "below"))
	if status != 1 || !strings.Contains(stderr, file) || !strings.Contains(stderr, "--cache") {
		t.Errorf("exit status %d, want 1 and an error that names %s and --cache: %s", status, file, stderr)
	}
}

// An invalid flag value or an incompatible combination of flags causes an error that mentions the offending flag or
// value.
func TestTrainRejectsInvalidFlags(t *testing.T) {
	t.Parallel()
	data, temp := writeSmallDataset(t), t.TempDir()
	flat := filepath.Join(temp, "flat")
	writeFlattenedImages(t, flat)
	for _, c := range []struct {
		args   []string
		status int
		says   []string
	}{
		{trainArgs(data, "--model", "rnn"), 2, []string{"--model", "mlp, cnn"}},
		{trainArgs(data, "--precision", "float16"), 2, []string{"--precision", "float16", "tf32, float32, bfloat16"}},
		{trainArgs(data, "--optimizer", "lion"), 2, []string{"--optimizer", "sgd, adamw"}},
		{trainArgs(data, "--schedule", "linaer"), 2, []string{"--schedule", "cosine"}},
		{trainArgs(data, "--non-finite", "ignore"), 2, []string{"--non-finite", "fail, skip"}},
		{trainArgs(data, "--tail", "cut"), 2, []string{`invalid --tail "cut"`, "pad, drop or uneven"}},
		{trainArgs(data, "--accumulate", "0"), 2, []string{"invalid --accumulate 0"}},
		{trainArgs(data, "--dropout", "1"), 2, []string{"invalid --dropout 1"}},
		{trainArgs(data, "--weight-decay", "-1"), 2, []string{"invalid --weight-decay -1"}},
		{trainArgs(data, "--bucket-mb", "0"), 2, []string{"invalid --bucket-mb 0"}},
		{trainArgs(data, "--timeout", "-1s"), 2, []string{"invalid --timeout -1s"}},
		{trainArgs(data, "--timeout", "5"), 2, []string{"--timeout"}},
		{trainArgs(data, "--nesterov", "--momentum", "0"), 2, []string{"--nesterov", "--momentum"}},
		{trainArgs(data, "--nesterov", "--optimizer", "adamw"), 2, []string{"--nesterov", "sgd"}},
		{trainArgs(data, "--syncbn"), 2, []string{"--syncbn", "--model cnn"}},
		{trainArgs(data, "--freeze", "fc9"), 2, []string{"--freeze prefix fc9", "fc1.weight"}},
		{trainArgs(data, "--freeze", "fc"), 1, []string{"the model has no trainable parameters"}},
		{trainArgs(data, "--out", temp), 2, []string{"--out", "--compare"}},
		{trainArgs(data, "--compare", "1,2"), 2, []string{"--out DIR"}},
		{trainArgs(data, "--compare", "1,x", "--out", temp), 2, []string{`"x"`, "4+syncbn"}},
		{trainArgs(data, "--compare", "2+syncbn", "--out", temp), 2, []string{"2+syncbn", "--model cnn"}},
		{trainArgs(data, "--compare", "1,99", "--out", temp), 2, []string{"99", "--global-batch"}},
		{trainArgs(data, "--compare", "1", "--out", temp, "--checkpoint", temp), 2, []string{"--compare", "--checkpoint"}},
		{trainArgs(data, "--compare", "1", "--out", temp, "--nproc", "2"), 2, []string{"--nproc", "--compare"}},
		{trainArgs(data, "--compare", "1", "--out", temp, "--log-dir", temp), 2, []string{"--log-dir", "--compare"}},
		{trainArgs(data, "--compare", "1", "--out", temp, "--model", "cnn", "--syncbn"), 2, []string{"--syncbn", "--compare", "2+syncbn"}},
		{trainArgs(data, "--init-method", "tcp://127.0.0.1:1?rank=0&world_size=1", "--max-restarts", "2"), 2, []string{"--max-restarts", "--init-method"}},
		{trainArgs(data, "--model", "cnn"), 1, []string{data, "8×8", "16×16"}},
		{trainArgs(flat, "--model", "cnn"), 1, []string{flat, "[64]", "--model mlp"}},
		{trainArgs(data, "--init-method", "http://x"), 1, []string{"http://x", "tcp://", "file://"}},
	} {
		_, stderr, status := runShardfeed(t, nil, c.args...)
		if status != c.status {
			t.Errorf("%v: exit status %d, want %d: %s", c.args[8:], status, c.status, stderr)
		}
		for _, words := range c.says {
			if !strings.Contains(stderr, words) {
				t.Errorf("%v: the message does not say %q:\n%s", c.args[8:], words, stderr)
			}
		}
	}
}

// writeFlattenedImages writes train and test splits in which each image is a one-dimensional array of 64 pixels.
func writeFlattenedImages(t *testing.T, dir string) {
	t.Helper()
	for name, rows := range map[string]int{"train": 50, "test": 20} {
		testimages.WriteShards(t, filepath.Join(dir, name), rows, batch.Uint8, 64)
	}
}

// The convolutional models reject images in channels-last layout, unless the images have only one channel.
func TestTrainWithChannelsLast(t *testing.T) {
	long.Test(t)
	t.Parallel()
	gray, color := t.TempDir(), t.TempDir()
	testimages.WriteShards(t, gray, 50, batch.Uint8, 16, 16, 1)
	testimages.WriteShards(t, color, 50, batch.Uint8, 16, 16, 3)
	for _, model := range []string{"cnn", "resnet"} {
		mustTrain(t, gray, "--model", model, "--steps", "1")
		_, stderr, status := runShardfeed(t, nil, trainArgs(color, "--model", model)...)
		if status != 1 || !strings.Contains(stderr, "[16 16 3] is channels-last") {
			t.Errorf("--model %s: status %d: %s", model, status, stderr)
		}
	}
}

// Ranks that are started manually with --init-method can train together. If their options or checkpoints differ, both
// ranks fail with an error that describes the mismatch.
func TestTrainWithManuallyStartedRanks(t *testing.T) {
	long.Test(t)
	needs.Unix(t, "ranks that are processes")
	t.Parallel()
	data, logs, used := writeSmallDataset(t), t.TempDir(), t.TempDir()
	mustTrain(t, data, "--checkpoint", used, "--steps", "3")
	for _, c := range []struct {
		second []string // extra flags for rank 1
		says   string   // expected error, or "" for success
	}{
		{nil, ""},
		{[]string{"--steps", "4"}, "rank 1 has --steps 4, but rank 0 has --steps 5"},
		{[]string{"--precision", "float32"}, "rank 1 has --precision float32, but rank 0 has --precision tf32"},
		{[]string{"--samples-log", logs}, "rank 1 has --samples-log: true, but rank 0 has --samples-log: false"},
		{[]string{"--checkpoint", used, "--resume"}, "rank 1 has a checkpoint after update 3 (evaluated: true), but rank 0 has no checkpoint"},
	} {
		method := "file://" + filepath.ToSlash(filepath.Join(t.TempDir(), "meet")) + "?world_size=2&rank="
		first := trainArgs(data, "--steps", "5", "--init-method", method+"0")
		second := append(trainArgs(data, "--steps", "5", "--init-method", method+"1"), c.second...)
		var says [2]string
		var status [2]int
		var ranks sync.WaitGroup
		for rank, args := range [][]string{first, second} {
			ranks.Go(func() { _, says[rank], status[rank] = runShardfeed(t, nil, args...) })
		}
		ranks.Wait()
		for rank := range 2 {
			if c.says == "" && status[rank] != 0 || c.says != "" && (status[rank] != 1 || !strings.Contains(says[rank], c.says)) {
				t.Errorf("%v: rank %d ends with status %d, want %q: %s", c.second, rank, status[rank], c.says, says[rank])
			}
		}
	}
}

// An out-of-range label in the training or test set is reported before the first training step.
func TestTrainRejectsOutOfRangeLabels(t *testing.T) {
	long.Test(t)
	t.Parallel()
	right := slices.Repeat([]int8{0, 1, 2, 9}, 10)
	for _, c := range []struct {
		set    string
		sample int
		label  int8
	}{{"train", 0, 10}, {"train", 39, -1}, {"test", 20, 10}, {"test", 39, 77}} {
		data := t.TempDir()
		for _, set := range []string{"train", "test"} {
			labels := slices.Clone(right)
			if set == c.set {
				labels[c.sample] = c.label
			}
			writeLabeledImages(t, filepath.Join(data, set), labels...)
		}
		for _, env := range [][]string{nil, {"RANK=0", "WORLD_SIZE=1"}} {
			dir := t.TempDir()
			stdout, stderr, status := runShardfeed(t, env, trainArgs(data, "--checkpoint", dir)...)
			if status != 1 || stdout != "" {
				t.Errorf("%+v, %v: exit status %d after\n%s", c, env, status, stdout)
			}
			if want := fmt.Sprintf("%s: sample %d has label %d, which is out of range [0, 9]", filepath.Join(data, c.set), c.sample, c.label); !strings.Contains(stderr, want) {
				t.Errorf("%+v, %v: the message does not say %q:\n%s", c, env, want, stderr)
			}
		}
	}
}
