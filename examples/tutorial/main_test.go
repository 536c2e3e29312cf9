package main

import (
	"fmt"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/cudasim"
	"github.com/shardfeed/shardfeed/internal/testsupport/needs"
	"github.com/shardfeed/shardfeed/internal/testsupport/testcache"
	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
	"github.com/shardfeed/shardfeed/pinned/cuda"
	"github.com/shardfeed/shardfeed/trainer/backend"
	"github.com/shardfeed/shardfeed/trainer/ranks/launch"
)

func TestMain(m *testing.M) {
	launch.Init()
	if line, ok := os.LookupEnv("TUTORIAL_KILL_AT"); ok {
		logger.SetOutput(killOnPrefix(line))
		main()
		return
	}
	// By default, a process built with -race sleeps for one second before it exits.
	os.Setenv("GORACE", "atexit_sleep_ms=10 "+os.Getenv("GORACE"))
	testcache.Run(m)
}

// killOnPrefix is an io.Writer that copies log lines to standard output, but kills the process at the first line that
// starts with its value. An empty value disables the kill.
type killOnPrefix string

func (k killOnPrefix) Write(line []byte) (int, error) {
	if k != "" && strings.HasPrefix(string(line), string(k)) {
		self, err := os.FindProcess(os.Getpid())
		check(err)
		check(self.Kill())
		select {}
	}
	return os.Stdout.Write(line)
}

// The tutorial prints the same losses as PyTorch on one rank and on two. With two ranks, the last training batch (11
// samples) and the last validation batch are padded.
func TestLossesMatchPyTorch(t *testing.T) {
	for ranks := 1; ranks <= 2; ranks++ {
		checkOutput(t, runTutorial(t, t.TempDir(), ranks, ""), readLines(t, "testdata/golden.txt"))
	}
}

// The tutorial resumes with the expected losses after it is killed in the middle of an epoch, between epochs, or
// during validation, even if the world size changes.
func TestResumesAfterBeingKilled(t *testing.T) {
	golden, dir := readLines(t, "testdata/golden.txt"), t.TempDir()
	resumed := func(update int, rest []string) []string {
		return append([]string{fmt.Sprintf("resumed from %s after update %d", filepath.Join(dir, "checkpoints"), update)}, rest...)
	}
	checkOutput(t, runTutorial(t, dir, 2, "epoch 0, update 2"), golden[:1])
	checkOutput(t, runTutorial(t, dir, 2, "epoch 1, update 4"), resumed(1, golden[1:4]))
	checkOutput(t, runTutorial(t, dir, 1, "epoch 1, validation"), resumed(3, golden[4:7]))
	checkOutput(t, runTutorial(t, dir, 2, ""), resumed(5, golden[6:]))
	checkOutput(t, runTutorial(t, dir, 1, ""), resumed(9, nil))
}

func TestDocumentedOutputMatchesGoldenFile(t *testing.T) {
	page := readLines(t, "../../docs/trainer/tutorial.md")
	checkOutput(t, page[slices.Index(page, "```text")+1:][:4], readLines(t, "testdata/golden.txt")[:4])
}

// runTutorial runs the program and returns its output lines. If kill is not empty, the program is killed at the first
// line with that prefix. A single rank runs without launch.Run. Under the CUDA simulator, the program uses GPUs:
//
//	SIM_DEVICES=2 internal/cudasim/run go test ./examples/tutorial
func runTutorial(t *testing.T, dir string, ranks int, kill string) []string {
	t.Helper()
	if ranks > 1 {
		needs.Unix(t, "ranks that are processes")
	}
	args := []string{os.Args[0], "-out", dir}
	if backend.DefaultGPU || cudasim.Present() {
		if n, err := cuda.Count(); err == nil && n < ranks {
			t.Skipf("the test needs %d GPUs", ranks)
		}
		args = append(args, "-gpu")
	}
	stdout, err := os.Create(filepath.Join(t.TempDir(), "stdout"))
	if err != nil {
		t.Fatal(err)
	}
	defer stdout.Close()
	env := append(os.Environ(), "TUTORIAL_KILL_AT="+kill)
	if ranks == 1 {
		alone := exec.CommandContext(t.Context(), args[0], args[1:]...)
		alone.Env, alone.Stdout, alone.Stderr = env, stdout, os.Stderr
		err = alone.Run()
	} else {
		err = launch.Run(t.Context(), launch.Config{Nproc: ranks, Args: args, Env: env, Stdout: stdout, Stderr: os.Stderr})
	}
	if (err != nil) != (kill != "") {
		t.Fatalf("on %d ranks, with a kill at %q, the program ended with %v", ranks, kill, err)
	}
	return readLines(t, stdout.Name())
}

func readLines(t *testing.T, file string) []string {
	t.Helper()
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	return strings.Split(strings.TrimSpace(string(text)), "\n")
}

// checkOutput checks that got and want contain the same lines, allowing for rounding errors in the losses.
func checkOutput(t *testing.T, got, want []string) {
	t.Helper()
	same := func(a, b string) bool {
		textA, lossA, _ := strings.Cut(a, "loss ")
		textB, lossB, _ := strings.Cut(b, "loss ")
		x, _ := strconv.ParseFloat(lossA, 64) // 0 if the line has no loss
		y, _ := strconv.ParseFloat(lossB, 64)
		return textA == textB && math.Abs(x-y) < 1e-5
	}
	if !slices.EqualFunc(got, want, same) {
		t.Errorf("got\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
}
