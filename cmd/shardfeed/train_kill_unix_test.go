//go:build unix

package main

import (
	"bytes"
	"cmp"
	"errors"
	"io"
	"maps"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/shardfeed/shardfeed/internal/platform/portable"
	"github.com/shardfeed/shardfeed/internal/testsupport/long"
	"github.com/shardfeed/shardfeed/internal/testsupport/timeouts"
)

// If a rank or the launcher is killed, all processes of the run exit, and the error output
// identifies any killed rank. After resuming, the losses match those of an uninterrupted run.
func TestTrainCleansUpAndResumesAfterKill(t *testing.T) {
	t.Parallel()
	data := writeSmallDataset(t)
	for k, victim := range long.PickNightly(t, []string{"rank 0", "rank 1", "rank 2", "launcher", "launcher"}, []string{"rank 0", "launcher"}) {
		dir, temp, processes := t.TempDir(), t.TempDir(), newProcessRegistry(t)
		args := trainArgs(data, "--epochs", "100000", "--nproc", "3", "--checkpoint", dir, "--checkpoint-every", "3")
		cmd := exec.Command("shardfeed", args...)
		cmd.Env = append(os.Environ(), "TMPDIR="+temp, processes.variable())
		var stderr bytes.Buffer
		cmd.Stderr = &stderr
		stdout := stdoutScanner(t, cmd)
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		var all []string
		for range 1 + 7*k { // kill the first run after its first step
			if !stdout.Scan() {
				t.Fatalf("the run has ended: %v\n%s", cmd.Wait(), stderr.String())
			}
			all = append(all, stdout.Text())
		}
		run, port := processes.running(), ""
		target := cmd.Process.Pid
		for _, p := range run {
			if "rank "+p.Env["RANK"] == victim {
				target = p.PID
			}
			port = cmp.Or(p.Env["SHARDFEED_ADDR"], port)
		}
		if len(run) < 4 || victim != "launcher" && target == cmd.Process.Pid {
			t.Fatalf("%s is not among the run's processes: %v", victim, run)
		}
		shm, isPortOpen := namedSharedMemory(run), watchListener(t, port)
		killed := time.Now()
		if err := syscall.Kill(target, syscall.SIGKILL); err != nil {
			t.Fatal(err)
		}
		for stdout.Scan() { // until all processes of the run have exited
			all = append(all, stdout.Text())
		}
		waited := cmd.Wait()
		if left := waitForExit(timeouts.Hang/2-time.Since(killed), processes.running()); len(left) > 0 {
			t.Fatalf("%s killed: there are still the processes %v", victim, left)
		}
		t.Logf("%s killed after %d lines: nothing left after %v", victim, len(all), time.Since(killed).Round(time.Millisecond))
		if isPortOpen() {
			t.Errorf("%s killed: port %s is still open", victim, port)
		}
		if left, err := os.ReadDir(temp); err != nil || len(left) > 0 {
			t.Errorf("%s killed: temporary files are left: %v (error %v)", victim, left, err)
		}
		for _, name := range shm {
			if _, err := os.Lstat(name); err == nil {
				t.Errorf("%s killed: shared memory is left: %s", victim, name)
			}
		}
		if victim != "launcher" {
			exit := new(exec.ExitError)
			if !errors.As(waited, &exit) || exit.ExitCode() != 1 {
				t.Errorf("%s killed: %v, want exit status 1", victim, waited)
			}
			if said := stderr.String(); strings.Count(said, victim+" (") < 2 || !strings.Contains(said, "died") || !strings.Contains(said, "killed") {
				t.Errorf("%s killed: the others and the launcher do not name it:\n%s", victim, said)
			}
		}
		checkResumeAfterKill(t, data, dir, all)
	}
}

// Killing "train --compare" leaves no child processes or output files behind.
func TestKilledCompareLeavesNothingBehind(t *testing.T) {
	t.Parallel()
	data := writeSmallDataset(t)
	for _, signal := range []syscall.Signal{syscall.SIGTERM, syscall.SIGKILL} {
		out, processes := t.TempDir(), newProcessRegistry(t)
		cmd := exec.Command("shardfeed", trainArgs(data, "--compare", "2", "--out", out, "--epochs", "100000")...)
		cmd.Env = append(os.Environ(), processes.variable())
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
			all := processes.running()
			if own := childPIDs(all, cmd.Process.Pid); len(own) == 1 {
				child = own[0]
			}
			return child != 0 && len(childPIDs(all, child)) >= 2
		})
		if !started {
			t.Fatal("no ranks after a minute")
		}
		if signal == syscall.SIGKILL && !portable.Enabled() {
			// A stopped child cannot react to its parent's death, so the kernel must kill it. Only Linux can.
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

// Portable mode, which runs the code that macOS does, gives the same losses, and leaves no temporary files.
func TestTrainInPortableMode(t *testing.T) {
	t.Parallel()
	data, temp := writeSmallDataset(t), t.TempDir()
	want := mustTrain(t, data, "--nproc", "3")
	stdout, stderr, status := runShardfeed(t, []string{portable.Variable + "=1", "TMPDIR=" + temp}, trainArgs(data, "--nproc", "3")...)
	if status != 0 {
		t.Fatalf("exit status %d: %s", status, stderr)
	}
	if got := parseTrainOutput(t, stdout); !maps.Equal(got.losses, want.losses) {
		t.Errorf("the losses are %v, want %v", got.losses, want.losses)
	}
	if left, err := os.ReadDir(temp); err != nil || len(left) > 0 {
		t.Errorf("the temporary directory contains %v (error %v)", left, err)
	}
}
