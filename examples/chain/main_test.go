package main

import (
	"fmt"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/cudasim"
	"github.com/shardfeed/shardfeed/internal/testsupport/needs"
	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
	"github.com/shardfeed/shardfeed/pinned/cuda"
	"github.com/shardfeed/shardfeed/trainer/backend"
	"github.com/shardfeed/shardfeed/trainer/ranks/launch"
)

// usesGPUs reports whether the tests run on GPUs, which is the case with the cuda build tag or under the CUDA
// simulator:
//
//	SIM_DEVICES=3 internal/cudasim/run go test ./examples/chain
func usesGPUs() bool { return backend.DefaultGPU || cudasim.Present() }

// requireDevice returns the name of the device that rank should use. It skips the test if there are too few GPUs.
func requireDevice(t *testing.T, rank int) string {
	if !usesGPUs() {
		return "cpu"
	}
	if n, err := cuda.Count(); err == nil && rank >= n {
		t.Skipf("it needs %d GPUs", rank+1)
	}
	info, err := cuda.Describe(rank)
	if err != nil {
		t.Fatal(err)
	}
	return info.Name
}

func TestMain(m *testing.M) {
	launch.Init()
	if os.Getenv("CHAIN_MAIN") != "" {
		main()
		return
	}
	// By default, a process built with -race sleeps for a second before it exits.
	os.Setenv("GORACE", "atexit_sleep_ms=10 "+os.Getenv("GORACE"))
	os.Exit(m.Run())
}

// A run that is stopped and resumed prints the same output as an uninterrupted PyTorch run. testdata/golden.py
// generates the expected output.
func TestOutputMatchesPyTorch(t *testing.T) {
	for ranks := 1; ranks <= 3; ranks++ {
		t.Run(fmt.Sprint(ranks, " ranks"), func(t *testing.T) {
			golden, err := os.ReadFile(fmt.Sprintf("testdata/ranks-%d.txt", ranks))
			if err != nil {
				t.Fatal(err)
			}
			text := string(golden)
			for rank := range ranks {
				prefix := fmt.Sprintf("rank %d, test on ", rank)
				text = strings.ReplaceAll(text, prefix+"cpu", prefix+requireDevice(t, rank))
			}
			want := sortLinesByRank(text)
			t.Chdir(t.TempDir())
			first := mustRunExample(t, ranks, "-stop", "6")
			got := sortLinesByRank(first + mustRunExample(t, ranks))
			if len(got) != len(want) {
				t.Fatalf("the program printed %d lines, want %d:\n%s", len(got), len(want), strings.Join(got, ""))
			}
			for i := range want {
				gotText, gotLoss := cutLoss(t, got[i])
				wantText, wantLoss := cutLoss(t, want[i])
				if gotText != wantText || math.Abs(gotLoss-wantLoss) > 3e-6 {
					t.Errorf("\n got %swant %s", got[i], want[i])
				}
			}
		})
	}
}

// A run whose world size changes mid-epoch has the same losses as an uninterrupted PyTorch run.
func TestResumeWithDifferentWorldSize(t *testing.T) {
	golden, err := os.ReadFile("testdata/ranks-1.txt")
	if err != nil {
		t.Fatal(err)
	}
	t.Chdir(t.TempDir())
	got := sortLinesByRank(mustRunExample(t, 1, "-stop", "4") + mustRunExample(t, 3, "-stop", "8") + mustRunExample(t, 2))
	for i, want := range sortLinesByRank(string(golden)) {
		_, gotLoss := cutLoss(t, got[i])
		_, wantLoss := cutLoss(t, want)
		if math.Abs(gotLoss-wantLoss) > 3e-6 {
			t.Errorf("\n got %swant the loss of %s", got[i], want)
		}
	}
}

// A run that is resumed mid-epoch has the same samples and losses as an uninterrupted run.
func TestResumeMidEpoch(t *testing.T) {
	t.Chdir(t.TempDir())
	want := sortLinesByRank(mustRunExample(t, 2))
	t.Chdir(t.TempDir())
	first := mustRunExample(t, 2, "-stop", "4")
	if n := len(sortLinesByRank(first)); n != 2*4 {
		t.Fatalf("the first start printed %d lines, want 4 for each rank:\n%s", n, first)
	}
	if got := sortLinesByRank(first + mustRunExample(t, 2)); !slices.Equal(got, want) {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
}

// The program must report a corrupt checkpoint instead of silently training from scratch.
func TestCorruptCheckpointIsReported(t *testing.T) {
	t.Chdir(t.TempDir())
	mustRunExample(t, 1)
	if err := os.Truncate(folder+"/step-12/model.safetensors", 100); err != nil {
		t.Fatal(err)
	}
	out, err := runExample(t, 1)
	if err == nil || !strings.Contains(out, "model.safetensors") || strings.Contains(out, "loss") {
		t.Errorf("the program ended with %v, want an error about model.safetensors and no training; output:\n%s", err, out)
	}
}

// runExample runs the example program in the current directory, and returns its output. A single rank is started
// directly, and multiple ranks with launch.Run.
func runExample(t *testing.T, ranks int, args ...string) (string, error) {
	t.Helper()
	if ranks > 1 {
		needs.Unix(t, "ranks that are processes")
	}
	requireDevice(t, ranks-1)
	if usesGPUs() && !backend.DefaultGPU {
		args = append(args, "-gpu")
	}
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	env := append(os.Environ(), "CHAIN_MAIN=1")
	if ranks == 1 {
		alone := exec.CommandContext(t.Context(), self, args...)
		alone.Env = env
		out, err := alone.CombinedOutput()
		return string(out), err
	}
	file, err := os.Create(filepath.Join(t.TempDir(), "out"))
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	failure := launch.Run(t.Context(), launch.Config{Nproc: ranks, Args: append([]string{self}, args...), Env: env, Stdout: file, Stderr: file})
	out, err := os.ReadFile(file.Name())
	if err != nil {
		t.Fatal(err)
	}
	return string(out), failure
}

func mustRunExample(t *testing.T, ranks int, args ...string) string {
	t.Helper()
	out, err := runExample(t, ranks, args...)
	if err != nil {
		t.Fatalf("%v:\n%s", err, out)
	}
	return out
}

// sortLinesByRank splits text into lines and sorts them by rank, preserving the order of each rank's lines.
func sortLinesByRank(text string) []string {
	return slices.SortedStableFunc(strings.Lines(text), func(a, b string) int {
		rankA, _, _ := strings.Cut(a, ",")
		rankB, _, _ := strings.Cut(b, ",")
		return strings.Compare(rankA, rankB)
	})
}

var lossPattern = regexp.MustCompile(`loss (\d+\.\d+)`)

// cutLoss removes the loss value from an output line, and returns the remaining text and the parsed loss.
func cutLoss(t *testing.T, line string) (string, float64) {
	t.Helper()
	match := lossPattern.FindStringSubmatch(line)
	if match == nil {
		t.Fatalf("a line has no loss: %s", line)
	}
	loss, err := strconv.ParseFloat(match[1], 64)
	if err != nil {
		t.Fatal(err)
	}
	return strings.Replace(line, match[0], "", 1), loss
}
