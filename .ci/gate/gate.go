package main

import (
	"context"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"
)

// A gate runs steps, and keeps their results. Several goroutines may run steps at once.
type gate struct {
	ctx     context.Context
	out     io.Writer
	logs    string // the folder of the logs
	records string // the folder of the records of green steps
	ci      bool   // whether steps run even if they have a record
	started time.Time

	files   tree          // as they were at the start; nil if git can't list them
	machine func() string // describes everything outside the clone that a step may depend on

	mu       sync.Mutex
	passed   map[string]bool // by the name of a step that has ended
	leftOut  []string        // the optional steps that have failed
	failures []failure
	notes    notes            // of all steps
	notesOf  map[string]notes // by the name of a step that has ended
}

// A step is a command that must succeed.
type step struct {
	name    string
	command string   // for bash, with -euo pipefail
	needs   []string // steps that have ended before this one starts, and must have passed
	inputs  filter   // the files that it may read; nil means that it always runs

	// If optional is set, a failure only adds this text to the list of skipped checks, except in CI.
	optional string
	// runner runs the command in place of (*job).execute.
	runner func(*job) error
	// verbose prints the log also if the step passes.
	verbose bool

	nightly bool  // whether the step runs only with --all
	phase   phase // when the queue runs the step
}

// atNight returns the step as one that runs only with --all.
func (s step) atNight() step {
	s.nightly = true
	return s
}

// in returns the step as one that runs in the given phase.
func (s step) in(phase phase) step {
	s.phase = phase
	return s
}

// A job is one run of a step.
type job struct {
	step
	gate  *gate
	log   *os.File
	notes notes
	cpu   time.Duration

	// These are known only for a step that has inputs. The first record that is saved reads the last two.
	machine      string
	machineAfter string
	filesAfter   tree
}

type failure struct {
	step, why string
	log       string // empty if the step didn't run
}

// notes say what a step has left out. A record keeps them, so that a rerun lists the same.
type notes struct {
	Skipped map[string]string // maps each skipped check to the reason
	Ran     []string          // Go's tests; a test that one step skips may run in another
}

func (n *notes) skip(what, why string) {
	if n.Skipped == nil {
		n.Skipped = map[string]string{}
	}
	n.Skipped[what] = why
}

func (n *notes) add(other notes) {
	for what, why := range other.Skipped {
		n.skip(what, why)
	}
	n.Ran = append(n.Ran, other.Ran...)
}

// open prepares the folders, and reads the files of the clone.
func (g *gate) open() error {
	g.passed = map[string]bool{}
	g.notesOf = map[string]notes{}
	for _, folder := range []string{g.logs, g.records} {
		if err := os.MkdirAll(folder, 0o777); err != nil {
			return err
		}
	}
	g.removeOldRecords()
	var err error
	if g.files, err = readTree(); err != nil {
		g.printf("all steps run, because git can't list the files: %v", err)
	}
	return nil
}

// run runs a step, unless it is green already. It reports whether the step has passed.
func (g *gate) run(s step) bool {
	if g.ctx.Err() != nil {
		return false
	}
	for _, name := range s.needs {
		if g.wasLeftOut(name) {
			return false // the list of skipped checks says so already
		}
		if !g.hasPassed(name) {
			g.fail(failure{step: s.name, why: "not run, because it needs " + name})
			return false
		}
	}
	j := &job{step: s, gate: g}
	if s.inputs != nil {
		j.machine = g.machine()
	}
	green := j.record("", s.inputs)
	if kept, ok := green.load(); ok {
		g.printf("%s: skipped, since it was green with the same inputs", s.name)
		g.pass(s.name, kept)
		return true
	}
	green.remove()

	g.printf("%s: %s", s.name, s.command)
	started := time.Now()
	path := filepath.Join(g.logs, s.name+".log")
	err := j.runWithLog(path)
	took := fmt.Sprintf("%.0f s, with %.0f s of CPU time", time.Since(started).Seconds(), j.cpu.Seconds())
	switch {
	case err == nil:
		green.save(j.notes)
		printed := ""
		if s.verbose {
			printed = "\n" + readLog(path)
		}
		g.printf("%s: ok after %s%s", s.name, took, printed)
		g.pass(s.name, j.notes)
	case s.optional != "" && !g.ci:
		g.mu.Lock()
		g.leftOut = append(g.leftOut, s.name)
		g.mu.Unlock()
		g.skip(s.optional, fmt.Sprintf("%s has failed; see %s", s.name, path))
	default:
		g.mu.Lock()
		g.notes.add(j.notes)
		g.notesOf[s.name] = j.notes
		g.mu.Unlock()
		g.fail(failure{step: s.name, why: fmt.Sprintf("%v, after %s", err, took), log: path})
	}
	return err == nil
}

func (j *job) runWithLog(path string) (err error) {
	if j.log, err = os.Create(path); err != nil {
		return err
	}
	defer j.log.Close()
	if j.runner != nil {
		return j.runner(j)
	}
	err = j.execute(j.command, j.log)
	// A script says what it leaves out with a line "SKIPPED what: why", as pytest does.
	for line := range strings.Lines(readLog(path)) {
		if note, ok := strings.CutPrefix(strings.TrimSpace(line), "SKIPPED "); ok {
			what, why, _ := strings.Cut(note, ": ")
			j.notes.skip(what, why)
		}
	}
	return err
}

func readLog(path string) string {
	text, err := os.ReadFile(path)
	if err != nil {
		return err.Error()
	}
	return strings.TrimRight(string(text), "\n")
}

func (g *gate) wasLeftOut(name string) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return slices.Contains(g.leftOut, name)
}

// hasEnded reports whether a step has run or was green, even if it has failed.
func (g *gate) hasEnded(name string) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	_, ok := g.notesOf[name]
	return ok
}

func (g *gate) hasPassed(name string) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.passed[name]
}

func (g *gate) pass(name string, n notes) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.passed[name] = true
	g.notes.add(n)
	g.notesOf[name] = n
}

func (g *gate) fail(f failure) {
	g.printf("FAILED %s", f)
	g.mu.Lock()
	defer g.mu.Unlock()
	g.failures = append(g.failures, f)
}

func (f failure) String() string {
	if f.log == "" {
		return f.step + ": " + f.why
	}
	return f.step + ": " + f.why + "; see " + f.log
}

// skip notes something that is left out.
func (g *gate) skip(what, why string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.notes.skip(what, why)
}

// require is skip, but a failure in CI.
func (g *gate) require(what, why string) {
	if g.ci {
		g.fail(failure{step: what, why: "not run, because " + why})
		return
	}
	g.skip(what, why)
}

func (g *gate) printf(format string, args ...any) {
	g.mu.Lock()
	defer g.mu.Unlock()
	fmt.Fprintf(g.out, "--- [%.0f s] %s\n", time.Since(g.started).Seconds(), fmt.Sprintf(format, args...))
}

// finish prints the output of the failed steps and the final lists. It reports whether the gate has passed.
func (g *gate) finish() bool {
	if g.ctx.Err() != nil {
		g.failures = append(g.failures, failure{step: "all later steps", why: "not run, because the gate was interrupted"})
	}
	var failed []string
	for _, f := range g.failures {
		failed = append(failed, f.String())
		if f.log != "" {
			g.printf("the output of %s:\n%s", f.step, readLog(f.log))
		}
	}
	for _, test := range g.notes.Ran {
		delete(g.notes.Skipped, test)
	}
	var skipped []string
	for _, what := range slices.Sorted(maps.Keys(g.notes.Skipped)) {
		skipped = append(skipped, what+": "+g.notes.Skipped[what])
	}
	g.printf("the logs are in %s", g.logs)
	g.printf("skipped, and why:%s", list(skipped))
	g.printf("failed:%s", list(failed))
	return len(failed) == 0
}

func list(lines []string) string {
	if len(lines) == 0 {
		return " nothing"
	}
	return "\n" + strings.Join(lines, "\n")
}
