//go:build unix

package main

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"image"
	"image/color"
	"image/png"
	"math"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// writeTextures writes n PNG files of varying widths to each of three class directories in dir. Like photographs, the
// images have detail at several scales. Their height is 224, so training without augmentation crops them but does not
// resize them. Resizing rounds some pixels differently from Pillow, and training amplifies that.
func writeTextures(t *testing.T, dir string, n int) {
	t.Helper()
	r := rand.New(rand.NewPCG(1, uint64(n)))
	for _, name := range []string{"daisy", "rose", "tulip"} {
		for i := range n {
			picture := image.NewRGBA(image.Rect(0, 0, 224+2*r.IntN(60), 224))
			for _, side := range []int{101, 43, 17, 6, 1} {
				seed := r.Uint64()
				for y := range picture.Rect.Dy() {
					for x := range picture.Rect.Dx() {
						square := rand.NewPCG(seed, uint64(y/side*1000+x/side)) // each square adds one random color
						add := func(v uint8) uint8 { return v + uint8(square.Uint64()%52) }
						c := picture.RGBAAt(x, y)
						picture.SetRGBA(x, y, color.RGBA{add(c.R), add(c.G), add(c.B), 255})
					}
				}
			}
			var file bytes.Buffer
			err := errors.Join(png.Encode(&file, picture), os.MkdirAll(filepath.Join(dir, name), 0o777))
			if err := errors.Join(err, os.WriteFile(filepath.Join(dir, name, fmt.Sprintf("%02d.png", i)), file.Bytes(), 0o666)); err != nil {
				t.Fatal(err)
			}
		}
	}
}

// fineTuningCommand returns the arguments of the first train command in the fine-tuning guide, and the output that the
// guide shows.
func fineTuningCommand(t *testing.T) (args []string, output string) {
	t.Helper()
	page, err := os.ReadFile("../../docs/trainer/fine-tuning.md")
	command := regexp.MustCompile(`(?m)^    shardfeed (train (?:.*\\\n)*.*)`).FindSubmatch(page)
	shown := regexp.MustCompile("(?s)```text\n(.*?)```").FindSubmatch(page)
	if command == nil || shown == nil {
		t.Fatalf("the guide lacks a train command or its output (error %v)", err)
	}
	return strings.Fields(strings.ReplaceAll(string(command[1]), `\`, "")), string(shown[1])
}

// The guide's command fine-tunes timm/resnet18.a1_in1k, here for a few small steps. To run this test, use
// trainer/nn/testdata/with-resnet18, and set SHARDFEED_PYTHON to a Python with timm.
func TestTrainedResNet18FineTuning(t *testing.T) {
	folder := os.Getenv("SHARDFEED_RESNET18")
	if folder == "" {
		t.Skip("SHARDFEED_RESNET18 is not set")
	}
	weights, data := filepath.Join(folder, "model.safetensors"), t.TempDir()
	writeTextures(t, filepath.Join(data, "train"), 6)
	writeTextures(t, filepath.Join(data, "test"), 1)
	const batchSize, steps = "4", 3
	command, shownOutput := fineTuningCommand(t)
	command = append(command, "--weights", weights, "--data", filepath.Join(data, "train"),
		"--global-batch", batchSize, "--steps", fmt.Sprint(steps))
	oneRun := slices.Concat(command, []string{"--compare=", "--out=", "--json", "--nproc", "2", "--syncbn", "--keep", "0"})
	run := func(t *testing.T, args ...string) trainResult {
		t.Helper()
		stdout, stderr, status := runShardfeed(t, nil, args...)
		if status != 0 {
			t.Fatalf("%q: exit status %d: %s", args, status, stderr)
		}
		return parseTrainOutput(t, stdout)
	}

	t.Run("draws the comparison", func(t *testing.T) {
		out := t.TempDir()
		output := mustRun(t, slices.Concat(command, []string{"--out", out})...)
		for _, want := range []string{shownOutput, "\n2+syncbn "} {
			if !strings.Contains(output, want) {
				t.Errorf("the output lacks %q:\n%s", want, output)
			}
		}
		picture, err := os.ReadFile(filepath.Join(out, "compare.png"))
		if _, decodeErr := png.Decode(bytes.NewReader(picture)); decodeErr != nil {
			t.Errorf("compare.png: %v", errors.Join(err, decodeErr))
		}
	})

	t.Run("matches PyTorch", func(t *testing.T) {
		const lr = "0.001" // larger steps amplify rounding errors, even between PyTorch's float32 and float64
		args := slices.Clone(oneRun)
		at := slices.Index(args, "--holdout")
		args = append(slices.Delete(args, at, at+2), "--data", data, "--schedule", "constant", "--lr", lr)
		dir, augmentedDir, log := t.TempDir(), t.TempDir(), t.TempDir()
		got := run(t, slices.Concat(args, []string{"--augment=false", "--checkpoint", dir, "--samples-log", log})...)
		augmented := run(t, slices.Concat(args, []string{"--checkpoint", augmentedDir, "--steps", "1"})...)
		if first := [2]int{0, 0}; augmented.losses[first] == got.losses[first] {
			t.Errorf("--augment does not change the first loss, %v", got.losses[first])
		}
		var batches [][]int
		for step := range steps {
			batches = append(batches, readSamplesLog(t, log)[[2]int{0, step}])
		}
		batchesJSON, _ := json.Marshal(batches)
		python := exec.CommandContext(t.Context(), cmp.Or(os.Getenv("SHARDFEED_PYTHON"), "python3"), "testdata/finetune.py",
			weights, dir, augmentedDir, data, string(batchesJSON), lr)
		python.Stderr = os.Stderr
		var want struct {
			Losses            [steps]float64
			AugmentedTestLoss float64
		}
		output, err := python.Output()
		if err := errors.Join(err, json.Unmarshal(output, &want)); err != nil {
			t.Fatal(err)
		}
		compare := func(name string, got, want, tolerance float64) {
			t.Logf("%s: %.7f, PyTorch %.7f", name, got, want)
			if !(math.Abs(got-want) <= tolerance) {
				t.Errorf("%s differs from PyTorch's by more than %v", name, tolerance)
			}
		}
		for step, loss := range want.Losses {
			compare(fmt.Sprint("the loss of step ", step), got.losses[[2]int{0, step}], loss, 1e-4)
		}
		compare("the test loss with --augment", augmented.summary.Loss, want.AugmentedTestLoss, 1e-3) // these images are resized
	})

	t.Run("resumes after a kill", func(t *testing.T) {
		whole, killed := t.TempDir(), t.TempDir()
		run(t, slices.Concat(oneRun, []string{"--checkpoint", whole})...)
		args := slices.Concat(oneRun, []string{"--checkpoint", killed, "--checkpoint-every", "1", "--resume"})
		cmd := exec.Command("shardfeed", args...)
		stdout := stdoutScanner(t, cmd)
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		stdout.Scan()
		stdout.Scan() // the second step is printed after the first one was saved
		if err := cmd.Process.Kill(); err != nil {
			t.Fatal(err)
		}
		for stdout.Scan() { // until all ranks have exited
		}
		cmd.Wait()
		if resumed := run(t, args...).losses; len(resumed) == 0 || len(resumed) == steps {
			t.Errorf("the resumed run took %d steps, want it to start within the %d steps", len(resumed), steps)
		}
		name := filepath.Join(fmt.Sprint("step-", steps), "model.safetensors")
		want, wantErr := os.ReadFile(filepath.Join(whole, name))
		got, gotErr := os.ReadFile(filepath.Join(killed, name))
		if err := errors.Join(wantErr, gotErr); err != nil || !bytes.Equal(got, want) {
			t.Errorf("the resumed run ends with other weights than an uninterrupted one (error %v)", err)
		}
	})
}
