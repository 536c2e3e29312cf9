//go:build !race

package main

import (
	"fmt"
	"maps"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/shardfeed/shardfeed/internal/testsupport/long"
)

// With "--tail pad" or "--tail uneven", every sample is used exactly once per epoch, regardless of the world size.
// "--tail drop" omits the final samples that do not divide evenly among the ranks.
func TestTrainTailPolicies(t *testing.T) {
	long.Test(t)
	t.Parallel()
	data := writeSmallDataset(t)
	for _, tail := range []string{"pad", "drop", "uneven"} {
		var want trainResult
		for _, world := range long.PickNightly(t, []int{1, 3, 4}, []int{1, 3}) {
			logs := t.TempDir()
			got := mustTrain(t, data, "--tail", tail, "--nproc", fmt.Sprint(world), "--samples-log", logs, "--global-batch", "36")
			visited := map[int]int{}
			for step, samples := range readSamplesLog(t, logs) {
				for _, s := range samples {
					if step[0] == 0 {
						visited[s]++
					}
				}
			}
			// 509 = 14·36 + 5. With drop, 4 ranks use 4 of the last 5 samples, 3 ranks use 3.
			n := trainRows
			if tail == "drop" {
				n -= 5 % world
			}
			for _, times := range visited {
				if times != 1 {
					t.Fatalf("%s, world %d: a sample counts %d times", tail, world, times)
				}
			}
			if len(visited) != n || got.summary.Steps != epochs*15 {
				t.Errorf("%s, world %d: %d samples in %d steps, want %d", tail, world, len(visited), got.summary.Steps, n)
			}
			if world == 1 {
				want = got
			} else if tail != "drop" && math.Abs(got.summary.TrainLoss-want.summary.TrainLoss) > 1e-3*want.summary.TrainLoss {
				t.Errorf("%s, world %d: the last epoch's loss is %v, %v on one rank", tail, world, got.summary.TrainLoss, want.summary.TrainLoss)
			}
		}
	}
	// The last step has one sample, so 3 of 4 ranks have none.
	got := mustTrain(t, data, "--tail", "uneven", "--nproc", "4", "--global-batch", "127")
	if got.summary.Steps != epochs*5 {
		t.Errorf("got %d steps, want %d", got.summary.Steps, epochs*5)
	}
}

// Accumulating gradients over two steps produces the same losses as doubling the batch size. A run with accumulation
// also resumes exactly.
func TestTrainGradientAccumulation(t *testing.T) {
	long.Test(t)
	t.Parallel()
	data := writeSmallDataset(t)
	large := mustTrain(t, data, "--global-batch", "64")
	small := mustTrain(t, data, "--global-batch", "32", "--accumulate", "2")
	if small.summary.Steps != epochs*perEpoch/2 || large.summary.Steps != small.summary.Steps || len(small.losses) != len(large.losses) {
		t.Fatalf("%d updates, %d of twice the batch", small.summary.Steps, large.summary.Steps)
	}
	for at, loss := range large.losses {
		if got := small.losses[[2]int{at[0], 2*at[1] + 1}]; math.Abs(got-loss) > 1e-3*loss {
			t.Errorf("the loss at %v is %v, %v with twice the batch", at, got, loss)
		}
	}
	// An epoch has 16 steps, so its last update accumulates only one step. Also check that the run can be stopped and
	// resumed.
	want := mustTrain(t, data, "--accumulate", "5")
	if want.summary.Steps != epochs*4 {
		t.Errorf("%d updates of 5 steps, want %d", want.summary.Steps, epochs*4)
	}
	dir := t.TempDir()
	first := mustTrain(t, data, "--accumulate", "5", "--checkpoint", dir, "--steps", "3")
	rest := mustTrain(t, data, "--accumulate", "5", "--checkpoint", dir, "--resume")
	maps.Copy(first.losses, rest.losses)
	if !maps.Equal(first.losses, want.losses) {
		t.Errorf("stopped and resumed, accumulating: %v, want %v", first.losses, want.losses)
	}
}

// With each combination of model, optimizer and schedule flags, training reaches at least 50% accuracy, and a resumed
// run produces exactly the same losses as an uninterrupted one.
func TestTrainLearnsAndResumesWithVariousOptions(t *testing.T) {
	t.Parallel()
	data := writeCNNDataset(t)
	optionSets := []string{
		"--model cnn",
		"--model cnn --syncbn --dropout 0.3",
		"--model resnet --syncbn --dropout 0.1",
		"--optimizer adamw --lr 0.002 --weight-decay 0.01 --schedule cosine --warmup 5",
		"--nesterov --weight-decay 0.001 --schedule step --clip-norm 1",
		"--clip-value 0.01 --schedule constant --first-bucket-mb 0.01 --bucket-mb 0.05",
		"--freeze fc1.bias --dropout 0.5",
	}
	for _, options := range long.Pick(t, optionSets, optionSets[3:4]) {
		t.Run(options, func(t *testing.T) {
			t.Parallel()
			dir, more := t.TempDir(), strings.Fields(options)
			want := mustTrain(t, data, more...)
			if len(want.summary.PerClass) != 10 || want.summary.TrainLoss <= 0 || want.summary.Overlap < 0 || want.summary.Overlap > 1 {
				t.Errorf("the summary is %+v", want.summary)
			}
			if want.summary.Accuracy < 0.5 {
				t.Errorf("accuracy %v: nothing was learned", want.summary.Accuracy)
			}
			first := mustTrain(t, data, append(more, "--checkpoint", dir, "--steps", "19")...)
			rest := mustTrain(t, data, append(more, "--checkpoint", dir, "--resume")...)
			maps.Copy(first.losses, rest.losses)
			if !maps.Equal(first.losses, want.losses) {
				for at, loss := range want.losses {
					if first.losses[at] != loss {
						t.Errorf("the loss at %v is %v, want %v", at, first.losses[at], loss)
					}
				}
			}
			if rest.summary.Accuracy != want.summary.Accuracy || !slices.Equal(rest.summary.PerClass, want.summary.PerClass) {
				t.Errorf("accuracy %v, want %v", rest.summary.PerClass, want.summary.PerClass)
			}
		})
	}
}

// With "--non-finite skip", updates that contain NaN or infinity are skipped and counted in the summary.
func TestTrainSkipsNonFiniteUpdates(t *testing.T) {
	t.Parallel()
	data := writeSmallDataset(t)
	stdout, stderr, status := runShardfeed(t, nil, trainArgs(data, "--lr", "1e30", "--non-finite", "skip", "--steps", "4")...)
	if status != 0 {
		t.Fatal(stderr)
	}
	if r := parseTrainOutput(t, stdout); r.summary.Skipped < 2 || r.summary.Steps != 4 {
		t.Errorf("%d of %d updates are skipped", r.summary.Skipped, r.summary.Steps)
	}
	// Only rank 0 logs the skipped updates.
	if !strings.Contains(stderr, "update skipped") || !strings.Contains(stderr, "is not finite at step 1") || strings.Contains(stderr, "rank=1") {
		t.Errorf("want only rank 0 to report the skipped update at step 1; stderr:\n%s", stderr)
	}
}

// "train --compare" prints a table with one row per configuration, and writes the results as PNG, SVG and JSON files.
func TestCompareWritesTableAndCharts(t *testing.T) {
	long.Test(t)
	t.Parallel()
	data, out := writeCNNDataset(t), filepath.Join(t.TempDir(), "new")
	stdout, stderr, status := runShardfeed(t, nil, "train", "--data", data, "--epochs", "1", "--global-batch", "32", "--model", "cnn", "--compare", "1,2,2+syncbn", "--out", out)
	if status != 0 {
		t.Fatal(stderr)
	}
	if lines := strings.Split(strings.TrimSpace(stdout), "\n"); len(lines) != 4 || !strings.HasPrefix(lines[3], "2+syncbn ") {
		t.Errorf("the table is\n%s", stdout)
	}
	for _, name := range []string{"compare.png", "compare.svg", "compare.json"} {
		if info, err := os.Stat(filepath.Join(out, name)); err != nil || info.Size() < 1000 {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// Command-line flags override environment variables, which override the config file. The checkpoint records the
// resulting values.
func TestTrainOptionPrecedence(t *testing.T) {
	t.Parallel()
	data, dir := writeSmallDataset(t), t.TempDir()
	file := filepath.Join(t.TempDir(), "train.toml")
	text := fmt.Sprintf("data = %q\nepochs = 9\nglobal-batch = 16\nseed = 5\nsteps = 1\ncheckpoint = %q\n", data, dir)
	if err := os.WriteFile(file, []byte(text), 0o666); err != nil {
		t.Fatal(err)
	}
	_, stderr, status := runShardfeed(t, []string{"SHARDFEED_GLOBAL_BATCH=24", "SHARDFEED_SEED=6"}, "train", "--config", file, "--seed", "7", "--fill", "label=3")
	if status != 0 {
		t.Fatal(stderr)
	}
	saved, err := os.ReadFile(filepath.Join(dir, "step-1", "state.json"))
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{`"epochs": "9"`, `"global-batch": "24"`, `"seed": "7"`, `"nproc": "2"`, `"lr": "0.2"`, `"fill": "label=3"`} {
		if !strings.Contains(strings.ReplaceAll(string(saved), `":"`, `": "`), want) {
			t.Errorf("the checkpoint does not say %s: %s", want, saved)
		}
	}
}

// When an external launcher has set RANK and WORLD_SIZE, train runs as that rank instead of starting more processes.
// It accepts both --local-rank and --local_rank.
func TestTrainUsesRankFromEnvironment(t *testing.T) {
	t.Parallel()
	data := writeSmallDataset(t)
	for _, option := range []string{"--seed=11", "--local-rank=0", "--local_rank=0"} {
		stdout, stderr, status := runShardfeed(t, []string{"RANK=0", "WORLD_SIZE=1", "LOCAL_RANK=0", "SHARDFEED_NPROC=4"}, trainArgs(data, "--steps", "2", option)...)
		if status != 0 {
			t.Fatal(stderr)
		}
		if r := parseTrainOutput(t, stdout); r.summary.World != 1 || len(r.losses) != 2 {
			t.Errorf("%s: got world size %d and %d steps, want 1 and 2", option, r.summary.World, len(r.losses))
		}
	}
}

func TestTrainIsDeterministic(t *testing.T) {
	t.Parallel()
	data := writeSmallDataset(t)
	a, b := mustTrain(t, data), mustTrain(t, data)
	if !maps.Equal(a.losses, b.losses) || !maps.Equal(a.accuracy, b.accuracy) {
		t.Error("two runs differ")
	}
}

// A class with no test samples has a null accuracy in the JSON summary, and is not reported as the least accurate
// class.
func TestAccuracyOfClassWithNoTestSamples(t *testing.T) {
	long.Test(t)
	t.Parallel()
	data := t.TempDir()
	writeLabeledImages(t, filepath.Join(data, "train"), slices.Repeat([]int8{0, 1, 2, 3, 4, 5, 6, 7, 8, 9}, 10)...)
	writeLabeledImages(t, filepath.Join(data, "test"), slices.Repeat([]int8{1, 4}, 10)...)
	args := trainArgs(data, "--epochs", "50", "--lr", "0.5")
	stdout, stderr, status := runShardfeed(t, nil, args...)
	if want := `"per_class_accuracy":[null,1,null,null,1,null,null,null,null,null]`; status != 0 || !strings.Contains(stdout, want) {
		t.Errorf("exit status %d, want %s:\n%s%s", status, want, stdout, stderr)
	}
	args = slices.DeleteFunc(args, func(arg string) bool { return arg == "--json" })
	if stdout, stderr, status := runShardfeed(t, nil, args...); status != 0 || !strings.Contains(stdout, "100.00 % of 20 images (lowest: class 1, 100.00 %)") {
		t.Errorf("exit status %d:\n%s%s", status, stdout, stderr)
	}
}

// The reported durations are positive even if the system clock is set back after the command starts.
func TestTrainToleratesBackwardClockJump(t *testing.T) {
	t.Parallel()
	later := fmt.Sprint(time.Now().Add(time.Hour).UnixNano())
	stdout, stderr, status := runShardfeed(t, []string{"RANK=0", "WORLD_SIZE=1", "SHARDFEED_TRAIN_BEGAN=" + later}, trainArgs(writeSmallDataset(t), "--steps", "2")...)
	if status != 0 {
		t.Fatal(stderr)
	}
	if s := parseTrainOutput(t, stdout).summary; s.Seconds <= 0 || s.FirstStep <= 0 || s.FirstStep > s.Seconds {
		t.Errorf("the first step came after %v s, the end after %v s", s.FirstStep, s.Seconds)
	}
}
