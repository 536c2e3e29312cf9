package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/train"
	"github.com/shardfeed/shardfeed/internal/testsupport/long"
	"github.com/shardfeed/shardfeed/internal/testsupport/needs"
)

// goroutinesVariable is the environment variable that makes train run its ranks as goroutines, as it does on Windows.
const goroutinesVariable = "SHARDFEED_TEST_GOROUTINES"

var goroutinesEnv = []string{goroutinesVariable + "=1"}

func init() {
	if os.Getenv(goroutinesVariable) == "1" {
		train.RanksAreGoroutines = true
	}
}

// Ranks that are goroutines give exactly the losses and weights of ranks that are processes, and resume from their
// checkpoints.
func TestGoroutineRanksMatchProcesses(t *testing.T) {
	needs.Unix(t, "ranks that are processes")
	t.Parallel()
	data, wantDir, gotDir := writeCNNDataset(t), t.TempDir(), t.TempDir()
	args := func(dir string, more ...string) []string {
		return append([]string{"--nproc", "3", "--model", "cnn", "--syncbn", "--dropout", "0.1", "--checkpoint", dir}, more...)
	}
	want := mustTrain(t, data, args(wantDir)...)
	losses := mustTrain(t, data, args(gotDir, "--steps", "3")...).losses
	stdout, stderr, status := runShardfeed(t, goroutinesEnv, trainArgs(data, args(gotDir, "--resume")...)...)
	if status != 0 {
		t.Fatalf("exit status %d: %s", status, stderr)
	}
	got := parseTrainOutput(t, stdout)
	maps.Copy(losses, got.losses)
	if !maps.Equal(losses, want.losses) || !maps.Equal(got.accuracy, want.accuracy) {
		t.Errorf("goroutines give the losses %v and accuracies %v, want %v and %v", losses, got.accuracy, want.losses, want.accuracy)
	}
	if g, w := got.summary, want.summary; g.World != w.World || g.Loss != w.Loss || g.Device != w.Device || g.BLAS != w.BLAS {
		t.Errorf("the summary is %+v, want %+v", g, w)
	}
	var weights [2][]byte
	for i, dir := range []string{wantDir, gotDir} {
		var err error
		if weights[i], err = os.ReadFile(filepath.Join(dir, fmt.Sprint("step-", epochs*perEpoch), "model.safetensors")); err != nil {
			t.Fatal(err)
		}
	}
	if !bytes.Equal(weights[0], weights[1]) {
		t.Error("the last checkpoints contain different weights")
	}
}

// While ranks run as goroutines, a second run cannot use their checkpoint directory. After any signal, the run resumes
// exactly.
func TestGoroutineRanksResumeAfterSignal(t *testing.T) {
	long.Test(t)
	t.Parallel()
	data := writeSmallDataset(t)
	for signal, wantError := range map[os.Signal]string{
		os.Kill:         "",
		os.Interrupt:    ": interrupt signal received\n",
		syscall.SIGTERM: "add --resume to continue from the checkpoint",
	} {
		t.Run(signal.String(), func(t *testing.T) {
			if signal != os.Kill {
				needs.Unix(t, "a way to send signals")
			}
			dir := t.TempDir()
			args := trainArgs(data, "--epochs", "100000", "--nproc", "3", "--checkpoint", dir, "--checkpoint-every", "3", "--resume")
			cmd := exec.CommandContext(t.Context(), "shardfeed", args...)
			var stderr bytes.Buffer
			cmd.Env, cmd.Stderr = append(os.Environ(), goroutinesEnv...), &stderr
			stdout := stdoutScanner(t, cmd)
			if err := cmd.Start(); err != nil {
				t.Fatal(err)
			}
			var lines []string
			for len(lines) < 7 && stdout.Scan() {
				lines = append(lines, stdout.Text())
			}
			if signal == os.Kill {
				_, refusal, status := runShardfeed(t, goroutinesEnv, append(args, "--steps", "1")...)
				if status != 1 || !strings.Contains(refusal, "is in use") {
					t.Errorf("a second run ended with status %d: %s", status, refusal)
				}
			}
			if err := cmd.Process.Signal(signal); err != nil {
				t.Fatal(err)
			}
			for stdout.Scan() {
				lines = append(lines, stdout.Text())
			}
			cmd.Wait()
			if signal != os.Kill && (cmd.ProcessState.ExitCode() != 1 || !strings.Contains(stderr.String(), wantError)) {
				t.Errorf("the run ended with %v, want exit status 1 and %q in: %s", cmd.ProcessState, wantError, &stderr)
			}
			checkResumeAfterKill(t, data, dir, lines)
		})
	}
}

// A failure is reported once, with its rank and its advice. Options that need the launcher are rejected.
func TestGoroutineRanksReportErrors(t *testing.T) {
	t.Parallel()
	data, badLabel := writeSmallDataset(t), t.TempDir()
	writeLabeledImages(t, filepath.Join(badLabel, "train"), 0, 1, 2, 30)
	writeLabeledImages(t, filepath.Join(badLabel, "test"), 0, 1)
	for _, c := range []struct {
		args []string
		want string
	}{
		{trainArgs(badLabel), "shardfeed: rank 1: "},
		{trainArgs(data, "--lr", "1e30"), "try lowering --lr"},
		{trainArgs(data, "--max-restarts", "1"), "omit these options, or use Linux, macOS or WSL"},
	} {
		_, stderr, status := runShardfeed(t, goroutinesEnv, c.args...)
		if status != 1 || strings.Count(stderr, "shardfeed: ") != 1 || !strings.Contains(stderr, c.want) {
			t.Errorf("%q: exit status %d, want 1 and a single error with %q: %s", c.args, status, c.want, stderr)
		}
	}
}

// checkResumeAfterKill resumes from the checkpoint in dir and compares the losses with those of an uninterrupted run.
// killedOutput contains the lines that the killed run printed.
func checkResumeAfterKill(t *testing.T, data, dir string, killedOutput []string) {
	t.Helper()
	latest, err := os.ReadFile(filepath.Join(dir, "latest"))
	if err != nil {
		t.Fatal(err)
	}
	at, err := strconv.Atoi(strings.TrimPrefix(strings.TrimSpace(string(latest)), "step-"))
	if err != nil {
		t.Fatal(err)
	}
	stop := fmt.Sprint(max(at, len(killedOutput)) + 20)
	rest := mustTrain(t, data, "--epochs", "100000", "--nproc", "3", "--checkpoint", dir, "--resume", "--steps", stop)
	want := mustTrain(t, data, "--epochs", "100000", "--nproc", "3", "--steps", stop)
	got := maps.Clone(rest.losses)
	for _, line := range killedOutput {
		var v struct {
			Epoch, Step *int
			Loss        float64
		}
		if err := json.Unmarshal([]byte(line), &v); err != nil {
			t.Fatalf("the killed run printed %q: %v", line, err)
		}
		if v.Step == nil {
			continue
		}
		step := [2]int{*v.Epoch, *v.Step}
		if again, ok := got[step]; ok && again != v.Loss {
			t.Errorf("step %v has the loss %v before the kill, %v after", step, v.Loss, again)
		}
		got[step] = v.Loss
	}
	if !maps.Equal(got, want.losses) {
		t.Errorf("killed and resumed at step %d: %d steps, other losses than the undisturbed run's %d", at, len(got), len(want.losses))
	}
}
