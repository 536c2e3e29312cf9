package main

import (
	"fmt"
	"os"
	"regexp"
	"runtime"
	"slices"
	"strings"
)

// A part is a group of steps that needs no other part. The workflow ci.yml has a job for each.
type part struct {
	name     string
	addSteps func(*plan)
}

// The queue starts steps in this order. Python's folders come first, because each uses few cores for a long time.
var parts = []part{
	{"frameworks", func(p *plan) {
		p.testFolders(true)
		p.testWithoutLibraries()
		p.testStacks()
	}},
	{"python", func(p *plan) {
		p.testFolders(false)
		p.testPortable()
	}},
	{"go", func(p *plan) {
		p.testREADME()
		p.testAsRoot()
		p.testGo()
		p.tryBenchmarks()
	}},
	{"platforms", func(p *plan) {
		p.testGPUs()
		p.testArm64()
		p.testMPI()
	}},
	{"race", (*plan).testConcurrentPackages},
	{"lint", func(p *plan) {
		p.lintGo()
		p.lintPython()
		p.vetDarwin()
	}},
}

// chooseParts returns the parts that an argument of .ci/run stands for.
func chooseParts(argument string) ([]part, error) {
	var names []string
	for _, each := range parts {
		if each.name == argument {
			return []part{each}, nil
		}
		names = append(names, each.name)
	}
	if !slices.Contains([]string{"", "--quick", "--all"}, argument) {
		return nil, fmt.Errorf("usage: .ci/run [--quick | --all | %s]", strings.Join(names, " | "))
	}
	return parts, nil
}

// runParts installs what the tests need, and runs the steps of some parts.
func (p *plan) runParts(chosen []part) {
	// See internal/testsupport/long.
	os.Setenv(longVariable, "1")
	if p.nightlyTests {
		os.Setenv(nightlyVariable, "1")
	}
	p.install()
	p.survey()
	p.build()
	if p.hasPython {
		pip := asInWheel + quote(p.python) + " -m pip"
		p.run(step{name: "install-shardfeed", command: pip + " install -q --force-reinstall --no-deps --no-build-isolation ./python"})
	}
	for _, each := range chosen {
		each.addSteps(p)
	}
	p.runSteps()
	if len(chosen) == len(parts) {
		for _, test := range p.testsLeftOut() {
			p.fail(failure{step: test, why: "every step has skipped this test: " + p.notes.Skipped[test]})
		}
	}
}

// runSteps runs the steps that were added. Without --all, it lists the nightly ones as skipped.
func (p *plan) runSteps() {
	var steps []step
	for _, s := range p.steps {
		if s.nightly && !p.nightlySteps {
			p.skip("the step "+s.name, "it runs nightly, with .ci/run --all")
			continue
		}
		steps = append(steps, s)
	}
	workers := workersFor(runtime.GOMAXPROCS(0))
	if p.inMemory == "" {
		workers = 1 // steps would share /dev/shm, where Go's tests look for leaks
	}
	p.runQueue(steps, workers)
}

// These variables enable the tests of Go that a plain go test skips. A test names its variable when it skips.
const (
	longVariable    = "SHARDFEED_TEST_LONG"
	nightlyVariable = "SHARDFEED_TEST_NIGHTLY"
)

// isPostponed reports whether a Go test that was skipped for this reason is left to the nightly run.
func (p *plan) isPostponed(reason string) bool {
	return !p.nightlyTests && strings.Contains(reason, nightlyVariable)
}

var (
	topLevelGoTest = regexp.MustCompile(`^\S+ (Test|Fuzz|Example)\w*$`)
	// excusedSkips matches the reasons of tests that need files from outside the project, or that are another test's child process.
	excusedSkips = regexp.MustCompile(`SHARDFEED_CORPUS|Test\w+ starts it`)
)

// testsLeftOut returns the tests of Go that were due in this run, but that every step has skipped.
func (p *plan) testsLeftOut() (tests []string) {
	for test, reason := range p.notes.Skipped {
		if p.isDue(test, reason) && !slices.Contains(p.notes.Ran, test) {
			tests = append(tests, test)
		}
	}
	slices.Sort(tests)
	return tests
}

// isDue reports whether a test that was skipped for this reason must run in some other step.
func (p *plan) isDue(test, reason string) bool {
	if p.isPostponed(reason) {
		return false
	}
	if strings.Contains(reason, longVariable) || strings.Contains(reason, nightlyVariable) {
		return true
	}
	// The nightly run in CI has all steps and installs all tools, so a test that it skips never runs.
	runsEverything := p.nightlySteps && p.ci
	return runsEverything && topLevelGoTest.MatchString(test) && !excusedSkips.MatchString(reason)
}

// testStacks runs Python's tests with other versions of the libraries.
func (p *plan) testStacks() {
	p.addBuilt(step{name: "old-stack", command: ".ci/stack old", inputs: allButGoTests, verbose: true}.atNight().in(aloneLast))
	p.testArm64Stack()
	// It has no record, since a library may have a new release.
	p.addBuilt(step{name: "new-stack", command: ".ci/stack new", verbose: true}.atNight().in(aloneLast))
}

// tryBenchmarks runs each benchmark of Go once.
func (p *plan) tryBenchmarks() {
	const packages = "./bench ./trainer/ranks/local"
	command := p.onLoopback + "go test -run '^$' -bench . -benchtime 1x " + packages
	p.addBuilt(step{name: "benchmarks", command: command, inputs: goInputs(packages)}.atNight().in(aloneLast))
}
