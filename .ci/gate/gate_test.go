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
)

// A testRepo is a temporary Git repository in which a test runs CI steps. The steps append their names to the file
// $TRACE, so that the test can check which of them ran.
type clone struct {
	*testing.T
	outside string // directory outside the repository, for files that are not step inputs
	ci      bool
	ctx     context.Context
}

func newClone(t *testing.T, files map[string]string) *clone {
	c := &clone{T: t, outside: t.TempDir(), ctx: t.Context()}
	t.Chdir(t.TempDir())
	t.Setenv("TRACE", filepath.Join(c.outside, "trace"))
	if _, err := commandOutput("git", "init", "-q"); err != nil {
		t.Skip("it needs git:", err)
	}
	c.write(".gitignore", "__pycache__/\n")
	for name, text := range files {
		c.write(name, text)
	}
	return c
}

func (c *clone) write(name, text string) {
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
func (c *clone) check(wantPassed bool, wantTrace string, steps ...step) string {
	c.Helper()
	return c.checkRun(wantPassed, wantTrace, func(g *gate) {
		for _, s := range steps {
			g.run(s)
		}
	})
}

// checkRun is like checkSteps, but takes a function that runs the steps.
func (c *clone) checkRun(wantPassed bool, wantTrace string, run func(*gate)) string {
	c.Helper()
	c.write(os.Getenv("TRACE"), "")
	var out strings.Builder
	g := &gate{
		ctx:                c.ctx,
		out:                &out,
		logDir:             filepath.Join(c.outside, "logs"),
		recordDir:          filepath.Join(c.outside, "green"),
		isCI:               c.ci,
		started:            time.Now(),
		fingerprintMachine: newMachineFingerprinter(filepath.Join(c.outside, "python"), c.outside),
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

func (c *clone) contains(text string, parts ...string) {
	c.Helper()
	for _, part := range parts {
		if !strings.Contains(text, part) {
			c.Errorf("%q is missing in:\n%s", part, text)
		}
	}
}

// newTracedStep returns a CI step that appends its name to $TRACE and then runs command. Its inputs are the files
// that match "<name>.*".
func traced(name, command string, needs ...string) step {
	inputs := func(file string) bool { return strings.HasPrefix(file, name+".") }
	return step{name: name, command: "echo " + name + ` >>"$TRACE"; ` + command, needs: needs, inputs: inputs}
}

func TestGoesOnAfterAFailure(t *testing.T) {
	c := newClone(t, map[string]string{"a.txt": "the reason"})
	steps := []step{traced("a", "cat a.txt; grep -q mended a.txt"), traced("b", "true", "a"), traced("c", "echo kept")}
	out := c.check(false, "a c", steps...)
	_, failed, _ := strings.Cut(out, "] failed:\n")
	c.contains(out, "the output of a:\nthe reason")
	c.contains(failed, "a: exit status 1", "logs/a.log", "b: not run, because it needs a")
	c.contains(readLog(filepath.Join(c.outside, "logs/c.log")), "kept")

	c.check(false, "a", steps...)
	c.write("a.txt", "mended")
	c.contains(c.check(true, "a b", steps...), "c: skipped, since it was green", "failed: nothing")
}

func TestAnInnerCommandFailsItsStep(t *testing.T) {
	c := newClone(t, nil)
	for _, command := range []string{"false; true", "false | cat", "f() { false; true; }; f", "echo $UNSET_IN_THIS_TEST", "kill -KILL $$"} {
		c.check(false, "a", traced("a", command))
	}
}

func TestRunsAgainAfterAChange(t *testing.T) {
	c := newClone(t, map[string]string{"a.txt": "1"})
	tools, corpus := t.TempDir(), t.TempDir()
	t.Setenv("PATH", os.Getenv("PATH")+":"+tools)
	a := traced("a", "echo 'SKIPPED a part: no tool'")
	c.check(true, "a", a)
	for name, change := range map[string]func(){
		"content":  func() { c.write("a.txt", "2") },
		"new file": func() { c.write("a.new", "") },
		"mode":     func() { os.Chmod("a.txt", 0o600) },
		"command":  func() { a.command += "; true" },
		"variable": func() { t.Setenv("SHARDFEED_CHAINS", "3:4") },
		"tool":     func() { c.write(filepath.Join(tools, "versitygw"), "") },
		"model":    func() { c.write(filepath.Join(c.outside, "numpy/3.9/numpy.whl"), "") },
	} {
		t.Log(name)
		change()
		c.check(true, "a", a)
		c.contains(c.check(true, "", a), "skipped, and why:\na part: no tool")
	}
	t.Setenv("SHARDFEED_CORPUS", corpus)
	c.check(true, "a", a)
	c.write(filepath.Join(corpus, "parquet/valid/new"), "")
	c.check(true, "a", a)

	c.write("b.txt", "no input")
	t.Setenv("OLDPWD", "/elsewhere")
	c.check(true, "", a)
}

func TestAnEditDuringAStepLeavesNoRecord(t *testing.T) {
	c := newClone(t, map[string]string{"a.txt": "1\n"})
	undone := traced("a", "echo 2 >a.txt; echo 1 >a.txt")
	if err := os.Chtimes("a.txt", time.Time{}, time.Unix(1, 0)); err != nil {
		t.Fatal(err)
	}
	c.check(true, "a", undone)
	c.check(true, "a", undone)

	// The first step simulates a user who edits the file during the run.
	c.check(true, "a", step{name: "editor", command: "echo 2 >a.txt"}, traced("a", "grep 2 a.txt"))
	c.write("a.txt", "1\n")
	c.check(false, "a", traced("a", "grep 2 a.txt"))
}

func TestCIRunsAllSteps(t *testing.T) {
	c := newClone(t, nil)
	flaky := traced("a", `test ! -e "$TRACE.fail"`)
	c.ci = true
	c.check(true, "a", flaky)
	c.check(true, "a", flaky)
	c.ci = false
	c.check(true, "", flaky)

	c.write(os.Getenv("TRACE")+".fail", "")
	c.ci = true
	c.check(false, "a", flaky)
	c.ci = false
	c.check(false, "a", flaky)
}

func TestOptionalStepsAreRequiredInCI(t *testing.T) {
	c := newClone(t, nil)
	install := step{name: "install", command: "false", optional: "the tests of S3"}
	c.contains(c.check(true, "", install, traced("s3", "true", "install")), "the tests of S3: install has failed")
	c.ci = true
	c.check(false, "", install)
}

func TestWithoutGitAllStepsRun(t *testing.T) {
	c := newClone(t, nil)
	t.Setenv("GIT_DIR", filepath.Join(c.outside, "none"))
	c.check(true, "a", traced("a", "true"))
	c.check(true, "a", traced("a", "true"))
}

func TestAnInterruptLeavesNoProcess(t *testing.T) {
	if !commandSucceeds("command -v setsid && test -e /proc/$$/task/$$/children") {
		t.Skip("it needs setsid and /proc")
	}
	c := newClone(t, nil)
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
	stubborn := traced("a", `exec >"$TRACE.pipe"; trap '' INT; sleep 100 & setsid sh -c 'echo; sleep 100' & wait`)
	c.contains(c.check(false, "a", stubborn, traced("b", "true")), "a: interrupted", "all later steps: not run")
	select {
	case err := <-ended:
		if err != nil {
			t.Fatal(err)
		}
	case <-time.After(30 * time.Second):
		t.Fatal("a process is still running 30s after the interrupt")
	}
}
