package main

import (
	"bufio"
	"bytes"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/rogpeppe/go-internal/testscript"

	"github.com/shardfeed/shardfeed/internal/testsupport/testcache"
	"github.com/shardfeed/shardfeed/trainer/ranks/launch"
)

// TestMain makes the test binary the program shardfeed, which the tests start.
//
// Starting it is most of their cost, above all with the race detector. So files have the
// constraint !race if their tests only repeat the concurrent code that other tests run.
func TestMain(m *testing.M) {
	launch.Init()
	testscript.Main(suite{m}, map[string]func(){
		"shardfeed": func() { os.Exit(run(os.Args[1:], plannedFault())) },
		"rank":      rank,
		"lasting":   func() { <-time.After(time.Minute) },
	})
}

// suite runs the tests in the environment that their processes need.
type suite struct{ *testing.M }

func (s suite) Run() int {
	// By default, a process built with -race sleeps for a second before it exits.
	os.Setenv("GORACE", "atexit_sleep_ms=10 "+os.Getenv("GORACE"))
	os.Setenv("GOGC", "400")                                         // saves a garbage collection while each process starts
	flag.Set("test.parallel", strconv.Itoa(2*runtime.GOMAXPROCS(0))) // most tests wait for ranks
	return testcache.Run(s.M)
}

// rank is a program to launch. It prints its rank, and exits with status 3 if the
// rank is among its arguments.
func rank() {
	fmt.Printf("rank %s of %s, arguments %q\n", os.Getenv("RANK"), os.Getenv("WORLD_SIZE"), os.Args[1:])
	for _, failing := range os.Args[1:] {
		if failing == os.Getenv("RANK") {
			os.Exit(3)
		}
	}
}

// Control characters in file names are escaped.
func TestEscaped(t *testing.T) {
	t.Parallel()
	name := filepath.Join(t.TempDir(), "\x1b[2J\u202egood")
	if err := os.WriteFile(name, nil, 0o666); err != nil {
		t.Skip(err) // the file system may not allow the name
	}
	for _, args := range [][]string{
		{"verify", name},
		{"train", "--data", name, "--nproc", "1"},
		{"convert", "--images", name, "--labels", name, "--out", name},
		{"launch", "--log-dir", name, "--", "rank"},
	} {
		out, err := exec.Command("shardfeed", args...).CombinedOutput()
		if err == nil || !strings.Contains(string(out), `\x1b[2J\u202egood`) || strings.ContainsAny(string(out), "\x1b\u202e") {
			t.Errorf("%q: %v, %q", args, err, out)
		}
	}
}

// shardfeed runs the command.
func shardfeed(t *testing.T, env []string, args ...string) (stdout, stderr string, status int) {
	t.Helper()
	cmd := exec.Command("shardfeed", args...)
	cmd.Env = append(os.Environ(), env...)
	var out, errs bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &errs
	if err := cmd.Run(); err != nil && cmd.ProcessState == nil {
		t.Fatal(err)
	}
	return out.String(), errs.String(), cmd.ProcessState.ExitCode()
}

// lines returns a scanner for the standard output of a command.
func lines(t *testing.T, cmd *exec.Cmd) *bufio.Scanner {
	t.Helper()
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	return bufio.NewScanner(out)
}

// mustRun runs the command and returns what it prints.
func mustRun(t *testing.T, args ...string) string {
	t.Helper()
	out, err := exec.Command("shardfeed", args...).CombinedOutput()
	if err != nil {
		t.Fatalf("shardfeed %q: %v\n%s", args, err, out)
	}
	return string(out)
}
