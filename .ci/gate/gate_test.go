package main

import (
	"context"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

// A testRepo is a temporary Git repository in which a test runs CI steps. The steps append their names to the file
// $TRACE, so that the test can check which of them ran.
type testRepo struct {
	*testing.T
	externalDir string // directory outside the repository, for files that are not step inputs
	ci          bool
	ctx         context.Context
}

func newTestRepo(t *testing.T, files map[string]string) *testRepo {
	c := &testRepo{T: t, externalDir: t.TempDir(), ctx: t.Context()}
	t.Chdir(t.TempDir())
	t.Setenv("TRACE", filepath.Join(c.externalDir, "trace"))
	if _, err := commandOutput("git", "init", "-q"); err != nil {
		t.Skip("it needs git:", err)
	}
	c.writeFile(".gitignore", "__pycache__/\n")
	for name, text := range files {
		c.writeFile(name, text)
	}
	return c
}

func (c *testRepo) writeFile(name, text string) {
	c.Helper()
	if err := os.MkdirAll(filepath.Dir(name), 0o777); err != nil {
		c.Fatal(err)
	}
	if err := os.WriteFile(name, []byte(text), 0o777); err != nil {
		c.Fatal(err)
	}
}

// checkSteps runs the CI steps in order and returns the output. It fails the test unless the overall result equals
// wantPassed and the names written to $TRACE, sorted and joined by spaces, equal wantTrace.
func (c *testRepo) checkSteps(wantPassed bool, wantTrace string, steps ...step) string {
	c.Helper()
	return c.checkRun(wantPassed, wantTrace, func(g *gate) {
		for _, s := range steps {
			g.run(s)
		}
	})
}

// checkRun is like checkSteps, but takes a function that runs the steps.
func (c *testRepo) checkRun(wantPassed bool, wantTrace string, run func(*gate)) string {
	c.Helper()
	c.writeFile(os.Getenv("TRACE"), "")
	var out strings.Builder
	g := &gate{
		ctx:                c.ctx,
		out:                &out,
		logDir:             filepath.Join(c.externalDir, "logs"),
		recordDir:          filepath.Join(c.externalDir, "green"),
		isCI:               c.ci,
		started:            time.Now(),
		fingerprintMachine: newMachineFingerprinter(filepath.Join(c.externalDir, "python"), c.externalDir),
	}
	if err := g.open(); err != nil {
		c.Fatal(err)
	}
	run(g)
	passed := g.finish()
	trace := strings.Join(slices.Sorted(strings.FieldsSeq(readLog(os.Getenv("TRACE")))), " ")
	if passed != wantPassed || trace != wantTrace {
		c.Fatalf("passed: %v, ran %q; want %v, %q\n%s", passed, trace, wantPassed, wantTrace, &out)
	}
	return out.String()
}

func (c *testRepo) checkContains(text string, parts ...string) {
	c.Helper()
	for _, part := range parts {
		if !strings.Contains(text, part) {
			c.Errorf("%q is missing in:\n%s", part, text)
		}
	}
}

// newTracedStep returns a CI step that appends its name to $TRACE and then runs command. Its inputs are the files
// that match "<name>.*".
func newTracedStep(name, command string, needs ...string) step {
	inputs := func(file string) bool { return strings.HasPrefix(file, name+".") }
	return step{name: name, command: "echo " + name + ` >>"$TRACE"; ` + command, needs: needs, inputs: inputs}
}

func TestIndependentStepsRunAfterFailure(t *testing.T) {
	c := newTestRepo(t, map[string]string{"a.txt": "the reason"})
	steps := []step{newTracedStep("a", "cat a.txt; grep -q mended a.txt"), newTracedStep("b", "true", "a"), newTracedStep("c", "echo kept")}
	out := c.checkSteps(false, "a c", steps...)
	_, failed, _ := strings.Cut(out, "] failed:\n")
	c.checkContains(out, "the output of a:\nthe reason")
	c.checkContains(failed, "a: exit status 1", "logs/a.log", "b: not run, because it needs a")
	c.checkContains(readLog(filepath.Join(c.externalDir, "logs/c.log")), "kept")

	c.checkSteps(false, "a", steps...)
	c.writeFile("a.txt", "mended")
	c.checkContains(c.checkSteps(true, "a b", steps...), "c: skipped, since it was green", "failed: nothing")
}

func TestStepFailsIfAnyShellCommandFails(t *testing.T) {
	c := newTestRepo(t, nil)
	for _, command := range []string{"false; true", "false | cat", "f() { false; true; }; f", "echo $UNSET_IN_THIS_TEST", "kill -KILL $$"} {
		c.checkSteps(false, "a", newTracedStep("a", command))
	}
}

func TestStepRerunsWhenInputsChange(t *testing.T) {
	c := newTestRepo(t, map[string]string{"a.txt": "1"})
	tools, corpus := t.TempDir(), t.TempDir()
	t.Setenv("PATH", os.Getenv("PATH")+":"+tools)
	a := newTracedStep("a", "echo 'SKIPPED a part: no tool'")
	c.checkSteps(true, "a", a)
	for name, change := range map[string]func(){
		"content":  func() { c.writeFile("a.txt", "2") },
		"new file": func() { c.writeFile("a.new", "") },
		"mode":     func() { os.Chmod("a.txt", 0o600) },
		"command":  func() { a.command += "; true" },
		"variable": func() { t.Setenv("SHARDFEED_CHAINS", "3:4") },
		"tool":     func() { c.writeFile(filepath.Join(tools, "versitygw"), "") },
		"model":    func() { c.writeFile(filepath.Join(c.externalDir, "numpy/3.9/numpy.whl"), "") },
	} {
		t.Log(name)
		change()
		c.checkSteps(true, "a", a)
		c.checkContains(c.checkSteps(true, "", a), "skipped, and why:\na part: no tool")
	}
	t.Setenv("SHARDFEED_CORPUS", corpus)
	c.checkSteps(true, "a", a)
	c.writeFile(filepath.Join(corpus, "parquet/valid/new"), "")
	c.checkSteps(true, "a", a)

	c.writeFile("b.txt", "no input")
	t.Setenv("OLDPWD", "/elsewhere")
	c.checkSteps(true, "", a)
}

func TestResultIsNotCachedIfInputChangesDuringRun(t *testing.T) {
	c := newTestRepo(t, map[string]string{"a.txt": "1\n"})
	undone := newTracedStep("a", "echo 2 >a.txt; echo 1 >a.txt")
	if err := os.Chtimes("a.txt", time.Time{}, time.Unix(1, 0)); err != nil {
		t.Fatal(err)
	}
	c.checkSteps(true, "a", undone)
	c.checkSteps(true, "a", undone)

	// The first step simulates a user who edits the file during the run.
	c.checkSteps(true, "a", step{name: "editor", command: "echo 2 >a.txt"}, newTracedStep("a", "grep 2 a.txt"))
	c.writeFile("a.txt", "1\n")
	c.checkSteps(false, "a", newTracedStep("a", "grep 2 a.txt"))
}

func TestCIIgnoresCachedResults(t *testing.T) {
	c := newTestRepo(t, nil)
	flaky := newTracedStep("a", `test ! -e "$TRACE.fail"`)
	c.ci = true
	c.checkSteps(true, "a", flaky)
	c.checkSteps(true, "a", flaky)
	c.ci = false
	c.checkSteps(true, "", flaky)

	c.writeFile(os.Getenv("TRACE")+".fail", "")
	c.ci = true
	c.checkSteps(false, "a", flaky)
	c.ci = false
	c.checkSteps(false, "a", flaky)
}

func TestOptionalStepsAreRequiredInCI(t *testing.T) {
	c := newTestRepo(t, nil)
	install := step{name: "install", command: "false", optional: "the tests of S3"}
	c.checkContains(c.checkSteps(true, "", install, newTracedStep("s3", "true", "install")), "the tests of S3: install has failed")
	c.ci = true
	c.checkSteps(false, "", install)
}

func TestResultsAreNotCachedWithoutGit(t *testing.T) {
	c := newTestRepo(t, nil)
	t.Setenv("GIT_DIR", filepath.Join(c.externalDir, "none"))
	c.checkSteps(true, "a", newTracedStep("a", "true"))
	c.checkSteps(true, "a", newTracedStep("a", "true"))
}

func TestInterruptKillsAllChildProcesses(t *testing.T) {
	if !commandSucceeds("command -v setsid && test -e /proc/$$/task/$$/children") {
		t.Skip("it needs setsid and /proc")
	}
	c := newTestRepo(t, nil)
	pipe := os.Getenv("TRACE") + ".pipe"
	if err := syscall.Mkfifo(pipe, 0o600); err != nil {
		t.Fatal(err)
	}
	var interrupt func()
	c.ctx, interrupt = context.WithCancel(t.Context())
	defer interrupt()
	// Every process of the step holds the pipe open, so EOF means that all of them have exited.
	ended := make(chan error, 1)
	go func() {
		f, err := os.Open(pipe)
		if err == nil {
			defer f.Close()
			f.Read(make([]byte, 1))
			interrupt()
			_, err = io.ReadAll(f)
		}
		ended <- err
	}()
	// The sleep commands stand for children that ignore the interrupt. The gate kills them, so nothing waits that long.
	stubborn := newTracedStep("a", `exec >"$TRACE.pipe"; trap '' INT; sleep 100 & setsid sh -c 'echo; sleep 100' & wait`)
	c.checkContains(c.checkSteps(false, "a", stubborn, newTracedStep("b", "true")), "a: interrupted", "all later steps: not run")
	select {
	case err := <-ended:
		if err != nil {
			t.Fatal(err)
		}
	case <-time.After(30 * time.Second):
		t.Fatal("a process is still running 30s after the interrupt")
	}
}
