package main

import (
	"encoding/json"
	"fmt"
	"io"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/train/testimages"
	"github.com/shardfeed/shardfeed/internal/testsupport/long"
	"github.com/shardfeed/shardfeed/shards"
)

// The tests train on a small dataset. Its size is prime, so the last of the 16 batches in an epoch is always
// incomplete.
const (
	trainRows, testRows = 509, 101
	globalBatch         = 32
	perEpoch            = 16
	epochs              = 2
)

// writeSmallDataset writes train and test splits of 8×8 images and returns their parent directory. Each of the 10
// classes is a distinct pattern with added noise.
func writeSmallDataset(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	writeImages(t, filepath.Join(dir, "train"), trainRows, batch.Int32)
	writeImages(t, filepath.Join(dir, "test"), testRows, batch.Int64)
	return dir
}

func writeImages(t *testing.T, dir string, rows int, labelType batch.Type) {
	t.Helper()
	testimages.WriteShards(t, dir, rows, labelType, 8, 8)
}

// trainArgs returns the command-line arguments for a short training run on dataDir, followed by extraArgs.
func trainArgs(dataDir string, extraArgs ...string) []string {
	return append([]string{"train", "--json", "--data", dataDir, "--epochs", fmt.Sprint(epochs),
		"--global-batch", fmt.Sprint(globalBatch), "--seed", "11", "--lr", "0.05"}, extraArgs...)
}

// trainResult is the parsed output of "train --json".
type trainResult struct {
	losses   map[[2]int]float64 // keyed by epoch and step
	accuracy map[int]float64    // keyed by epoch
	summary  summary
}

// summary holds the final statistics that "train --json" prints on its last line.
type summary struct {
	Accuracy  float64   `json:"test_accuracy"`
	Loss      float64   `json:"test_loss"`
	Samples   int       `json:"test_samples"`
	PerClass  []float64 `json:"per_class_accuracy"`
	TrainLoss float64   `json:"loss"`
	World     int       `json:"world"`
	Epochs    int       `json:"epochs"`
	Steps     int       `json:"steps"`
	Skipped   int       `json:"skipped"`
	Rate      float64   `json:"samples_per_second"`
	Wait      float64   `json:"loader_wait_share"`
	Overlap   float64   `json:"overlap"`
	Overflows int       `json:"gradient_overflows"`
	FirstStep float64   `json:"first_step_seconds"`
	Seconds   float64   `json:"seconds"`
	Device    string    `json:"device"`
	Why       string    `json:"device_reason"`
	BLAS      string    `json:"blas"`
}

func parseTrainOutput(t *testing.T, stdout string) trainResult {
	t.Helper()
	r := trainResult{map[[2]int]float64{}, map[int]float64{}, summary{}}
	lines := strings.Split(strings.TrimSpace(stdout), "\n")
	for k, line := range lines {
		var v struct {
			Epoch, Step *int
			Loss        float64
			Accuracy    *float64 `json:"test_accuracy"`
		}
		if err := json.Unmarshal([]byte(line), &v); err != nil {
			t.Fatalf("line %d is no JSON object: %v: %s", k, err, line)
		}
		switch {
		case v.Step != nil:
			r.losses[[2]int{*v.Epoch, *v.Step}] = v.Loss
		case v.Epoch != nil:
			r.accuracy[*v.Epoch] = *v.Accuracy
		case k == len(lines)-1:
			d := json.NewDecoder(strings.NewReader(line))
			d.DisallowUnknownFields()
			if err := d.Decode(&r.summary); err != nil {
				t.Fatalf("summary: %v: %s", err, line)
			}
		default:
			t.Fatalf("line %d is neither a step nor an epoch: %s", k, line)
		}
	}
	return r
}

// mustTrain runs a short training job on dataDir and returns its parsed output. It fails the test if the command
// fails.
func mustTrain(t *testing.T, dataDir string, extraArgs ...string) trainResult {
	t.Helper()
	stdout, stderr, status := runShardfeed(t, nil, trainArgs(dataDir, extraArgs...)...)
	if status != 0 {
		t.Fatalf("train %v: exit status %d: %s", extraArgs, status, stderr)
	}
	return parseTrainOutput(t, stdout)
}

// readSamplesLog reads the per-rank files that --samples-log wrote to dir. It returns the sorted sample indices of
// each global batch, keyed by epoch and step.
func readSamplesLog(t *testing.T, dir string) map[[2]int][]int {
	t.Helper()
	files, err := filepath.Glob(filepath.Join(dir, "rank-*.txt"))
	if err != nil || len(files) == 0 {
		t.Fatalf("no lists of samples in %s (%v)", dir, err)
	}
	steps := map[[2]int][]int{}
	for _, name := range files {
		text, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		seen := map[[2]int]bool{}
		for line := range strings.Lines(string(text)) {
			var epoch, step int
			r := strings.NewReader(line)
			if _, err := fmt.Fscan(r, &epoch, &step); err != nil {
				t.Fatalf("%s: %q: %v", name, line, err)
			}
			at := [2]int{epoch, step}
			if seen[at] {
				t.Errorf("%s has step %v twice", name, at)
			}
			seen[at] = true
			for {
				var sample int
				if _, err := fmt.Fscan(r, &sample); err == io.EOF {
					break
				} else if err != nil {
					t.Fatalf("%s: %q: %v", name, line, err)
				}
				steps[at] = append(steps[at], sample)
			}
		}
	}
	for _, samples := range steps {
		slices.Sort(samples)
	}
	return steps
}

func checkSameSamplesPerStep(t *testing.T, description string, got, want map[[2]int][]int) {
	t.Helper()
	if len(got) != len(want) {
		t.Errorf("%s: %d steps, want %d", description, len(got), len(want))
	}
	for at, samples := range want {
		if !slices.Equal(got[at], samples) {
			t.Errorf("%s: epoch and step %v: samples %v, want %v", description, at, got[at], samples)
		}
	}
}

// With 1 to 4 ranks, each global batch contains the same samples and produces nearly the same loss.
func TestTrainIsIndependentOfWorldSize(t *testing.T) {
	t.Parallel()
	data := writeSmallDataset(t)
	var want trainResult
	var wantSteps map[[2]int][]int
	for _, order := range long.Pick(t, []string{"keyed", "torch", "lanes"}, []string{"keyed"}) {
		for world := 1; world <= 4; world++ {
			logs := t.TempDir()
			got := mustTrain(t, data, "--order", order, "--nproc", fmt.Sprint(world), "--samples-log", logs)
			steps := readSamplesLog(t, logs)
			s := got.summary
			if s.World != world || s.Epochs != epochs || s.Steps != epochs*perEpoch || s.Samples != testRows ||
				s.Rate <= 0 || s.Wait < 0 || s.Wait > 1 || s.Seconds <= 0 || s.FirstStep <= 0 || s.BLAS == "" {
				t.Errorf("world %d: the summary is %+v", world, s)
			}
			if len(got.losses) != epochs*perEpoch || len(got.accuracy) != epochs || got.accuracy[epochs-1] != s.Accuracy {
				t.Errorf("world %d: %d steps, %d epochs, the accuracies %v and at last %v", world, len(got.losses), len(got.accuracy), got.accuracy, s.Accuracy)
			}
			if world == 1 {
				want, wantSteps = got, steps
				if s.Accuracy < 0.9 {
					t.Errorf("accuracy %v: nothing was learned", s.Accuracy)
				}
				for epoch := range epochs {
					var visited []int
					for step := range perEpoch {
						visited = append(visited, steps[[2]int{epoch, step}]...)
					}
					slices.Sort(visited)
					if len(visited) != trainRows || visited[0] != 0 || len(slices.Compact(visited)) != trainRows {
						t.Errorf("%s: epoch %d does not visit every sample once", order, epoch)
					}
				}
				continue
			}
			checkSameSamplesPerStep(t, fmt.Sprintf("%s, world %d", order, world), steps, wantSteps)
			for at, loss := range want.losses {
				if d := got.losses[at] - loss; d > 1e-3*loss || -d > 1e-3*loss {
					t.Errorf("world %d: the loss at %v is %v, %v on one rank", world, at, got.losses[at], loss)
				}
			}
		}
	}
}

// With SyncBatchNorm, training on several ranks produces nearly the same losses as training on one.
func TestTrainSyncBatchNorm(t *testing.T) {
	long.Test(t)
	t.Parallel()
	data := writeCNNDataset(t)
	// The losses differ by rounding errors, which grow with each update.
	want := mustTrain(t, data, "--model", "cnn", "--nproc", "1", "--steps", "8")
	for world := 2; world <= 3; world++ {
		got := mustTrain(t, data, "--model", "cnn", "--syncbn", "--nproc", fmt.Sprint(world), "--steps", "8")
		for at, loss := range want.losses {
			if math.Abs(got.losses[at]-loss) > 1e-2*loss {
				t.Errorf("world %d: the loss at %v is %v, %v on one rank", world, at, got.losses[at], loss)
			}
		}
	}
}

// writeCNNDataset is like writeSmallDataset, but writes 16×16 images, which are large enough for the CNN.
func writeCNNDataset(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	testimages.WriteShards(t, filepath.Join(dir, "train"), trainRows, batch.Uint8, 16, 16)
	testimages.WriteShards(t, filepath.Join(dir, "test"), testRows, batch.Uint8, 16, 16)
	return dir
}

// writeLabeledImages writes a dataset to dir that contains one 8×8 image for each of the given labels.
func writeLabeledImages(t *testing.T, dir string, labels ...int8) {
	t.Helper()
	w, err := shards.Create(dir, shards.WriterConfig{})
	if err != nil {
		t.Fatal(err)
	}
	defer w.Abort()
	for _, label := range labels {
		image := make([]uint8, 64)
		image[byte(label)%64] = 255
		if err := w.Write(batch.Values("image", image, 8, 8), batch.Values("label", []int32{int32(label)})); err != nil {
			t.Fatal(err)
		}
	}
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
}
