package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/shardfeed/shardfeed/internal/testsupport/long"
)

// If a rank or the launcher is killed, all processes of the run exit within 5 seconds, and the error output
// identifies any killed rank. After resuming, the losses match those of an uninterrupted run.
func TestTrainCleansUpAndResumesAfterKill(t *testing.T) {
	t.Parallel()
	data := writeSmallDataset(t)
	shm, err := os.ReadDir("/dev/shm")
	if err != nil {
		t.Fatal(err)
	}
	for k, victim := range long.PickNightly(t, []string{"rank 0", "rank 1", "rank 2", "launcher", "launcher"}, []string{"rank 0", "launcher"}) {
		dir := t.TempDir()
		args := trainArgs(data, "--epochs", "100000", "--nproc", "3", "--checkpoint", dir, "--checkpoint-every", "3")
		cmd := exec.Command("shardfeed", args...)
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
		run, port := descendants(listProcesses(t), cmd.Process.Pid), ""
		target := cmd.Process.Pid
		for _, p := range run {
			if "rank "+p.env["RANK"] == victim {
				target = p.pid
			}
			port = p.env["SHARDFEED_ADDR"]
		}
		if len(run) < 3 || victim != "launcher" && target == cmd.Process.Pid {
			t.Fatalf("%s is not among the run's processes: %v", victim, run)
		}
		killed := time.Now()
		if err := syscall.Kill(target, syscall.SIGKILL); err != nil {
			t.Fatal(err)
		}
		for stdout.Scan() { // until all processes of the run have exited
			all = append(all, stdout.Text())
		}
		waited := cmd.Wait()
		if left := waitForExit(t, 5*time.Second-time.Since(killed), inProcessList(run)); left != nil {
			t.Fatalf("%s killed: 5 seconds later there are still the processes %v", victim, left)
		}
		t.Logf("%s killed after %d lines: nothing left after %v", victim, len(all), time.Since(killed).Round(time.Millisecond))
		if c, err := net.Dial("tcp", port); err == nil {
			c.Close()
			t.Errorf("%s killed: port %s is still open", victim, port)
		}
		if now, err := os.ReadDir("/dev/shm"); err != nil || len(now) > len(shm) {
			t.Errorf("%s killed: shared memory is left: %v", victim, now)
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
