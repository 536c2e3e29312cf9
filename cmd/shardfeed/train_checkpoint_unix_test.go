//go:build unix && !race

package main

import (
	"bytes"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/testsupport/long"
	"github.com/shardfeed/shardfeed/internal/testsupport/needs"
	"github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

// A second run that uses the same checkpoint or log directory fails with an error that identifies the process holding
// the lock. If the first run is killed, training can be resumed immediately.
func TestTrainLocksOutputDirectories(t *testing.T) {
	long.Test(t)
	t.Parallel()
	if testing.Short() {
		t.Skip("it takes long, above all with the race detector")
	}
	data, dir, logs := writeSmallDataset(t), t.TempDir(), t.TempDir()
	cmd := exec.Command("shardfeed", trainArgs(data, "--epochs", "100000", "--nproc", "3", "--checkpoint", dir, "--checkpoint-every", "3", "--samples-log", logs)...)
	processes := newProcessRegistry(t)
	cmd.Env = append(os.Environ(), processes.variable())
	stdout := stdoutScanner(t, cmd)
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	defer cmd.Process.Kill()
	var all []string
	next := func(n int) {
		for range n {
			if !stdout.Scan() {
				t.Fatal("the first run has ended")
			}
			all = append(all, stdout.Text())
		}
	}
	next(7)
	var first string
	for _, p := range processes.running() {
		if p.Env["RANK"] == "0" {
			first = fmt.Sprintf("process %d on ", p.PID)
		}
	}
	for _, c := range []struct {
		env  []string
		args []string
		in   string
	}{
		{nil, []string{"--checkpoint", dir}, dir},
		{nil, []string{"--checkpoint", dir, "--resume"}, dir},
		{[]string{"RANK=0", "WORLD_SIZE=1"}, []string{"--checkpoint", dir, "--resume"}, dir},
		{nil, []string{"--samples-log", logs}, logs},
	} {
		out, says, status := runShardfeed(t, c.env, trainArgs(data, append(c.args, "--steps", "5")...)...)
		if status != 1 || out != "" || !strings.Contains(says, c.in+" is in use") || !strings.Contains(says, first) {
			t.Errorf("%v %v: exit status %d, want one that names %q:\n%s%s", c.env, c.args, status, first, out, says)
		}
	}
	next(7)
	if err := cmd.Process.Kill(); err != nil {
		t.Fatal(err)
	}
	for stdout.Scan() {
		all = append(all, stdout.Text())
	}
	cmd.Wait()
	checkResumeAfterKill(t, data, dir, all)
}

// The end-of-epoch checkpoint is saved before evaluation. If the process crashes during evaluation, the resumed run
// starts by evaluating that epoch.
func TestTrainSavesBeforeEvaluation(t *testing.T) {
	long.Test(t)
	t.Parallel()
	data := writeSmallDataset(t)
	for last := range epochs {
		more := []string{"--epochs", fmt.Sprint(last + 1)}
		want, dir := mustTrain(t, data, more...), t.TempDir()
		mark := fmt.Sprintf("exit 3 at evaluation on rank 0 noted in %s", t.TempDir()+"/noted")
		args := append(more, "--checkpoint", dir, "--keep", "1")
		if _, stderr, status := runShardfeed(t, []string{faultVariable + "=" + mark}, trainArgs(data, args...)...); status != 1 {
			t.Fatalf("exit status %d: %s", status, stderr)
		}
		if text, err := os.ReadFile(filepath.Join(dir, "latest")); string(text) != fmt.Sprintf("step-%d\n", perEpoch) || err != nil {
			t.Fatalf("latest holds %q, %v", text, err)
		}
		rest := mustTrain(t, data, append(args, "--resume")...)
		maps.DeleteFunc(want.losses, func(at [2]int, _ float64) bool { return at[0] == 0 })
		if !maps.Equal(rest.accuracy, want.accuracy) || !maps.Equal(rest.losses, want.losses) || rest.summary.Accuracy != want.summary.Accuracy {
			t.Errorf("%v: resumed, the accuracies are %v, want %v, and there are %d losses", more, rest.accuracy, want.accuracy, len(rest.losses))
		}
		if _, err := os.Stat(filepath.Join(dir, "best")); err != nil {
			t.Errorf("%v: %v", more, err)
		}
	}
}

// Resuming from a read-only checkpoint directory fails before the first training step.
func TestTrainRejectsReadOnlyCheckpointDir(t *testing.T) {
	t.Parallel()
	data, dir := writeSmallDataset(t), t.TempDir()
	mustTrain(t, data, "--checkpoint", dir, "--steps", "3")
	if err := os.Chmod(dir, 0o555); err != nil {
		t.Fatal(err)
	}
	defer os.Chmod(dir, 0o777)
	cmd := exec.Command("shardfeed", trainArgs(data, "--checkpoint", dir, "--resume", "--nproc", "1")...)
	if os.Geteuid() == 0 { // root ignores file permissions
		needs.Linux(t, "/proc to share directories with another user")
		cmd.Env = append(os.Environ(), testenv.AsNobody)
		// That user may be unable to enter the parents of the directories, so it reaches them through /proc.
		for _, d := range []*string{&data, &dir} {
			opened, err := os.Open(*d)
			if err != nil {
				t.Fatal(err)
			}
			defer opened.Close()
			inherited := fmt.Sprint("/proc/self/fd/", 3+len(cmd.ExtraFiles))
			cmd.Args[slices.Index(cmd.Args, *d)], *d = inherited, inherited
			cmd.ExtraFiles = append(cmd.ExtraFiles, opened)
		}
	}
	var stdout, stderr bytes.Buffer
	cmd.Stdout, cmd.Stderr = &stdout, &stderr
	err := cmd.Run()
	if cmd.ProcessState.ExitCode() != 1 || stdout.Len() > 0 {
		t.Errorf("train ended with %v and printed %q, want exit status 1 and no output", err, stdout.String())
	}
	if want := "cannot write to directory " + dir; !strings.Contains(stderr.String(), want) {
		t.Errorf("train reported %q, want %q", stderr.String(), want)
	}
}
