package main

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// gracePeriod is how long an interrupted command may take to clean up.
const gracePeriod = 3 * time.Second

var errInterrupted = errors.New("interrupted")

// execute runs command with bash in a new process group, and sends its output to out. If the CI run is interrupted,
// execute terminates the command and all its descendants.
func (j *job) execute(command string, out *os.File) error {
	ctx := j.gate.ctx
	if ctx.Err() != nil {
		return errInterrupted
	}
	cmd := exec.Command("bash", "-euo", "pipefail", "-c", command)
	cmd.Stdout = out
	cmd.Stderr = out
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	if err := cmd.Start(); err != nil {
		return err
	}
	group := cmd.Process.Pid
	defer syscall.Kill(-group, syscall.SIGKILL)
	ended := make(chan error, 1)
	go func() { ended <- cmd.Wait() }()
	select {
	case err := <-ended:
		if state := cmd.ProcessState; state != nil {
			j.cpuTime += state.UserTime() + state.SystemTime()
		}
		return err
	case <-ctx.Done():
	}

	// Tests also start processes in other process groups, which can be found only while their parents are alive.
	started := descendants(group)
	syscall.Kill(-group, syscall.SIGINT)
	select {
	case <-ended:
	case <-time.After(gracePeriod):
		started = append(started, descendants(group)...)
	}
	for _, process := range started {
		process.Kill()
	}
	return errInterrupted
}

// descendants returns all direct and indirect children of process pid. It returns nil on systems without /proc.
func descendants(pid int) (all []*os.Process) {
	lists, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/children", pid))
	for _, list := range lists {
		text, _ := os.ReadFile(list) // the thread may have exited
		for field := range strings.FieldsSeq(string(text)) {
			child, _ := strconv.Atoi(field)
			if process, err := os.FindProcess(child); err == nil {
				all = append(all, process)
				all = append(all, descendants(child)...)
			}
		}
	}
	return all
}

// commandOutput runs program and returns its standard output, without leading or trailing white space.
func commandOutput(program string, args ...string) (string, error) {
	var stderr strings.Builder
	cmd := exec.Command(program, args...)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("%s: %w: %s", program, err, strings.TrimSpace(stderr.String()))
	}
	return strings.TrimSpace(string(out)), nil
}

// commandSucceeds runs command with bash, and reports whether it exited with status 0.
func commandSucceeds(command string) bool {
	_, err := commandOutput("bash", "-c", command)
	return err == nil
}

// shellQuote quotes word so that the shell treats it as a single literal argument.
func shellQuote(word string) string {
	return "'" + strings.ReplaceAll(word, "'", `'\''`) + "'"
}
