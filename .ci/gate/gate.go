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

// A gate runs CI steps and collects their results. Multiple goroutines may run steps concurrently.
type gate struct {
	ctx       context.Context
	out       io.Writer
	logDir    string // directory for the steps' log files
	recordDir string // directory for the cached results of successful steps
	isCI      bool   // whether this is a CI run, which ignores cached results
	started   time.Time

	files              snapshot      // snapshot of the repository at startup; nil if git cannot list the files
	fingerprintMachine func() string // returns a hash of the environment outside the repository

	mu             sync.Mutex
	passed         map[string]bool // names of the steps that passed
	failedOptional []string        // names of the optional steps that failed
	failures       []failure
	notes          notes            // skipped checks and executed tests, merged over all steps
	notesByStep    map[string]notes // notes of each finished step, by step name
}

// A step is a shell command that must succeed for the CI run to pass.
type step struct {
	name    string
	command string   // executed by bash with -euo pipefail
	needs   []string // names of the steps that must have passed before this step starts
	inputs  filter   // selects the files that the step may read; nil disables result caching

	// optional, if not empty, describes the checks that depend on this step. Outside CI, a failure of the step then
	// lists those checks as skipped instead of failing the run.
	optional string
	// runner, if not nil, runs the command instead of (*job).execute.
	runner func(*job) error
	// verbose causes the log to be printed even if the step passes.
	verbose bool

	nightly bool  // whether the step runs only with --nightly
	phase   phase // when the step runs, relative to the other queued steps
}

// nightlyOnly returns a copy of s that runs only with --nightly.
func (s step) nightlyOnly() step {
	s.nightly = true
	return s
}

// withPhase returns a copy of s that runs in the given phase.
func (s step) withPhase(phase phase) step {
	s.phase = phase
	return s
}

// A job holds the state of one execution of a CI step.
type job struct {
	step
	gate    *gate
	log     *os.File
	notes   notes
	cpuTime time.Duration

	// These fields detect changes to the machine or the repository while the step runs. They are set only if the step
	// declares inputs. The first call to record.save fills in the last two.
	machineHash      string
	machineHashAfter string
	filesAfter       snapshot
}

type failure struct {
	step, reason string
	log          string // path of the step's log file; empty if the step did not run
}

// notes lists the checks that a step skipped and the tests that it ran. The notes are stored with the step's cached
// result, so that a later run can report the same skipped checks.
type notes struct {
	Skipped map[string]string // maps each skipped check to the reason
	Ran     []string          // Go tests that ran; a test skipped by one step may run in another
}

func (n *notes) skip(check, reason string) {
	if n.Skipped == nil {
		n.Skipped = map[string]string{}
	}
	n.Skipped[check] = reason
}

func (n *notes) add(other notes) {
	for check, reason := range other.Skipped {
		n.skip(check, reason)
	}
	n.Ran = append(n.Ran, other.Ran...)
}

// open creates the log and record directories, deletes expired records, and takes a snapshot of the repository.
func (g *gate) open() error {
	g.passed = map[string]bool{}
	g.notesByStep = map[string]notes{}
	for _, folder := range []string{g.logDir, g.recordDir} {
		if err := os.MkdirAll(folder, 0o777); err != nil {
			return err
		}
	}
	g.removeOldRecords()
	var err error
	if g.files, err = takeSnapshot(); err != nil {
		g.printf("all steps run, because git can't list the files: %v", err)
	}
	return nil
}

// run runs step s, unless it has already passed with the same inputs. It reports whether the step passed.
func (g *gate) run(s step) bool {
	if g.ctx.Err() != nil {
		return false
	}
	for _, name := range s.needs {
		if g.isFailedOptionalStep(name) {
			return false // already reported in the list of skipped checks
		}
		if !g.hasPassed(name) {
			g.fail(failure{step: s.name, reason: "not run, because it needs " + name})
			return false
		}
	}
	j := &job{step: s, gate: g}
	if s.inputs != nil {
		j.machineHash = g.fingerprintMachine()
	}
	rec := j.record("", s.inputs)
	if cachedNotes, ok := rec.load(); ok {
		g.printf("%s: skipped, since it was green with the same inputs", s.name)
		g.pass(s.name, cachedNotes)
		return true
	}
	rec.remove()

	g.printf("%s: %s", s.name, s.command)
	started := time.Now()
	path := filepath.Join(g.logDir, s.name+".log")
	err := j.runWithLog(path)
	took := fmt.Sprintf("%.0f s, with %.0f s of CPU time", time.Since(started).Seconds(), j.cpuTime.Seconds())
	switch {
	case err == nil:
		rec.save(j.notes)
		printed := ""
		if s.verbose {
			printed = "\n" + readLog(path)
		}
		g.printf("%s: ok after %s%s", s.name, took, printed)
		g.pass(s.name, j.notes)
	case s.optional != "" && !g.isCI:
		g.mu.Lock()
		g.failedOptional = append(g.failedOptional, s.name)
		g.mu.Unlock()
		g.skip(s.optional, fmt.Sprintf("%s has failed; see %s", s.name, path))
	default:
		g.mu.Lock()
		g.notes.add(j.notes)
		g.notesByStep[s.name] = j.notes
		g.mu.Unlock()
		g.fail(failure{step: s.name, reason: fmt.Sprintf("%v, after %s", err, took), log: path})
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
	// Scripts report a skipped check by printing "SKIPPED check: reason", as pytest does.
	for line := range strings.Lines(readLog(path)) {
		if note, ok := strings.CutPrefix(strings.TrimSpace(line), "SKIPPED "); ok {
			check, reason, _ := strings.Cut(note, ": ")
			j.notes.skip(check, reason)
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

func (g *gate) isFailedOptionalStep(name string) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return slices.Contains(g.failedOptional, name)
}

// hasFinished reports whether the named step has passed, possibly with a cached result, or has run and failed. It
// returns false for an optional step whose failure was tolerated.
func (g *gate) hasFinished(name string) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	_, ok := g.notesByStep[name]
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
	g.notesByStep[name] = n
}

func (g *gate) fail(f failure) {
	g.printf("FAILED %s", f)
	g.mu.Lock()
	defer g.mu.Unlock()
	g.failures = append(g.failures, f)
}

func (f failure) String() string {
	if f.log == "" {
		return f.step + ": " + f.reason
	}
	return f.step + ": " + f.reason + "; see " + f.log
}

// skip adds a check to the list of skipped checks, along with the reason.
func (g *gate) skip(check, reason string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.notes.skip(check, reason)
}

// skipOrFail reports a check that cannot run on this machine. It counts as a failure in CI, and as skipped elsewhere.
func (g *gate) skipOrFail(check, reason string) {
	if g.isCI {
		g.fail(failure{step: check, reason: "not run, because " + reason})
		return
	}
	g.skip(check, reason)
}

func (g *gate) printf(format string, args ...any) {
	g.mu.Lock()
	defer g.mu.Unlock()
	fmt.Fprintf(g.out, "--- [%.0f s] %s\n", time.Since(g.started).Seconds(), fmt.Sprintf(format, args...))
}

// finish prints the logs of the failed steps, followed by the lists of skipped and failed checks. It returns true if
// nothing failed.
func (g *gate) finish() bool {
	if g.ctx.Err() != nil {
		g.failures = append(g.failures, failure{step: "all later steps", reason: "not run, because the gate was interrupted"})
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
	for _, check := range slices.Sorted(maps.Keys(g.notes.Skipped)) {
		skipped = append(skipped, check+": "+g.notes.Skipped[check])
	}
	g.printf("the logs are in %s", g.logDir)
	g.printf("skipped, and why:%s", formatList(skipped))
	g.printf("failed:%s", formatList(failed))
	return len(failed) == 0
}

func formatList(lines []string) string {
	if len(lines) == 0 {
		return " nothing"
	}
	return "\n" + strings.Join(lines, "\n")
}
