package main

import (
	"encoding/json"
	"io"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"
)

// "train --compare 1,2" trains once with each world size. The losses of both runs match those of a standalone run
// with the same options.
func TestCompareMatchesStandaloneRun(t *testing.T) {
	t.Parallel()
	data, out := writeSmallDataset(t), filepath.Join(t.TempDir(), "out")
	// The child runs must ignore SHARDFEED_COMPARE.
	stdout, stderr, status := runShardfeed(t, []string{"SHARDFEED_COMPARE=3"}, trainArgs(data, "--compare", "1,2", "--out", out)...)
	if status != 0 {
		t.Fatal(stderr)
	}
	if stderr != "" {
		t.Errorf("stderr %q", stderr)
	}
	alone, stderr, status := runShardfeed(t, nil, trainArgs(data, "--nproc", "1")...)
	if status != 0 {
		t.Fatal(stderr)
	}
	text, err := os.ReadFile(filepath.Join(out, "compare.json"))
	if err != nil {
		t.Fatal(err)
	}
	var trials []struct {
		Ranks   int
		Summary summary
		Losses  []struct {
			Step int
			Loss float64
		}
		Accuracies []any
	}
	if err := json.Unmarshal(text, &trials); err != nil || len(trials) != 2 {
		t.Fatalf("%d trials, %v", len(trials), err)
	}
	printed := strings.Split(strings.TrimSpace(stdout), "\n")
	want := parseTrainOutput(t, alone)
	for i, tr := range trials {
		s := tr.Summary
		if s.World != i+1 || tr.Ranks != i+1 || len(tr.Losses) != epochs*perEpoch || len(tr.Accuracies) != epochs {
			t.Errorf("%d ranks: summary %+v, %d losses, accuracies %v", i+1, s, len(tr.Losses), tr.Accuracies)
		}
		for n, l := range tr.Losses {
			if alone := want.losses[[2]int{n / perEpoch, n % perEpoch}]; l.Step != n+1 || math.Abs(l.Loss-alone) > 1e-3*alone {
				t.Errorf("%d ranks: loss %+v, alone %v", i+1, l, alone)
			}
		}
		var o struct{ Ranks int }
		if err := json.Unmarshal([]byte(printed[i]), &o); err != nil || o.Ranks != i+1 {
			t.Errorf("printed %q, %v", printed[i], err)
		}
	}
}

// Killing "train --compare" leaves no child processes or output files behind.
func TestKilledCompareLeavesNothingBehind(t *testing.T) {
	t.Parallel()
	data := writeSmallDataset(t)
	for _, signal := range []syscall.Signal{syscall.SIGTERM, syscall.SIGKILL} {
		out := t.TempDir()
		cmd := exec.Command("shardfeed", trainArgs(data, "--compare", "2", "--out", out, "--epochs", "100000")...)
		stderr, err := cmd.StderrPipe() // inherited by every process of the run
		if err != nil {
			t.Fatal(err)
		}
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		// Wait until the command's child has started two ranks.
		child := 0
		started := eventually(time.Minute, func() bool {
			if own := childPIDs(cmd.Process.Pid); len(own) == 1 {
				child = own[0]
			}
			return len(childPIDs(child)) >= 2
		})
		if !started {
			t.Fatal("no ranks after a minute")
		}
		if signal == syscall.SIGKILL {
			// A stopped child cannot react to its parent's death, so the kernel must kill it.
			if err := syscall.Kill(child, syscall.SIGSTOP); err != nil {
				t.Fatal(err)
			}
		}
		late := time.AfterFunc(30*time.Second, func() {
			t.Errorf("%v: the child is still running", signal)
			syscall.Kill(child, syscall.SIGKILL)
		})
		if err := cmd.Process.Signal(signal); err != nil {
			t.Fatal(err)
		}
		said, err := io.ReadAll(stderr) // blocks until all processes have exited
		if err != nil {
			t.Error(err)
		}
		late.Stop()
		cmd.Wait()
		if signal == syscall.SIGTERM && (cmd.ProcessState.ExitCode() != 1 || !strings.Contains(string(said), "entry 2: terminated")) {
			t.Errorf("%v, stderr %q", cmd.ProcessState, said)
		}
		if left, _ := os.ReadDir(out); len(left) > 0 {
			t.Errorf("%v: %v is left", signal, left)
		}
	}
}
