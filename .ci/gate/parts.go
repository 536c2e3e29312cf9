package main

import (
	"fmt"
	"os"
	"regexp"
	"runtime"
	"slices"
	"strings"
)

// A part is a self-contained group of CI steps. The ci.yml workflow runs each part as a separate job.
type part struct {
	name     string
	addSteps func(*plan)
}

// parts lists the groups of steps in the order in which they are queued. The Python tests come first, because each of
// their steps runs for a long time on few cores.
var parts = []part{
	{"frameworks", func(p *plan) {
		p.testPythonDirs(true)
		p.testWithoutLibraries()
		p.testStacks()
	}},
	{"python", func(p *plan) {
		p.testPythonDirs(false)
		p.testPortable()
	}},
	{"go", func(p *plan) {
		p.testREADME()
		p.testAsRoot()
		p.testGo()
		p.smokeTestBenchmarks()
	}},
	{"platforms", func(p *plan) {
		p.testGPUs()
		p.testArm64()
		p.testMPI()
		p.testWindows()
		p.testPortableREADME()
	}},
	{"race", (*plan).testConcurrentPackages},
	{"lint", func(p *plan) {
		p.lintGo()
		p.lintPython()
		p.vetDarwin()
	}},
}

// These options of .ci/run select which checks run.
const (
	modeQuick   = "--quick"
	modeNightly = "--nightly"
)

// parseArguments returns the mode and the groups of steps that the arguments of .ci/run select. The default mode is
// the empty string.
func parseArguments(args []string) (mode string, chosen []part, err error) {
	if len(args) > 0 && slices.Contains([]string{modeQuick, modeNightly}, args[0]) {
		mode, args = args[0], args[1:]
	}
	if len(args) == 0 {
		return mode, parts, nil
	}
	var names []string
	for _, each := range parts {
		if mode != modeQuick && slices.Equal(args, []string{each.name}) {
			return mode, []part{each}, nil
		}
		names = append(names, each.name)
	}
	return "", nil, fmt.Errorf("usage: .ci/run [--nightly] [%s], or .ci/run --quick", strings.Join(names, " | "))
}

// runParts installs the test dependencies, builds the project, and runs the chosen groups of steps.
func (p *plan) runParts(chosen []part) {
	// See internal/testsupport/long.
	os.Setenv(longVariable, "1")
	if p.nightlyTests {
		os.Setenv(nightlyVariable, "1")
	}
	p.install()
	p.probeMachine()
	p.build()
	if p.hasPython {
		pip := wheelBuildEnv + shellQuote(p.python) + " -m pip"
		p.run(step{name: "install-shardfeed", command: pip + " install -q --force-reinstall --no-deps --no-build-isolation ./python"})
	}
	for _, each := range chosen {
		each.addSteps(p)
	}
	p.runSteps()
	if len(chosen) == len(parts) {
		for _, test := range p.missedTests() {
			p.fail(failure{step: test, reason: "every step has skipped this test: " + p.notes.Skipped[test]})
		}
	}
}

// runSteps runs the queued steps. Without --nightly, it reports nightly steps as skipped.
func (p *plan) runSteps() {
	var steps []step
	for _, s := range p.steps {
		if s.nightly && !p.nightlySteps {
			p.skip("the step "+s.name, "it runs nightly, with .ci/run --nightly")
			continue
		}
		steps = append(steps, s)
	}
	workers := maxParallelSteps(runtime.GOMAXPROCS(0))
	if p.inMemory == "" {
		workers = 1 // concurrent steps would share /dev/shm, which may be small
	}
	p.runQueue(steps, workers)
}

// These environment variables enable Go tests that are skipped by default. A test's skip message names the variable
// that enables it.
const (
	longVariable    = "SHARDFEED_TEST_LONG"
	nightlyVariable = "SHARDFEED_TEST_NIGHTLY"
)

// longTimeout returns the -timeout flag for a step that runs long Go tests. On 2 cores that other steps share, the disk
// sweep needs nearly all of the default 10 minutes, and up to an hour with its nightly cases.
func (p *plan) longTimeout() string {
	if p.nightlyTests {
		return "-timeout 2h"
	}
	return "-timeout 30m"
}

// isPostponed reports whether reason is the skip message of a nightly Go test, and this run excludes nightly tests.
func (p *plan) isPostponed(reason string) bool {
	return !p.nightlyTests && strings.Contains(reason, nightlyVariable)
}

var (
	topLevelGoTest = regexp.MustCompile(`^\S+ (Test|Fuzz|Example)\w*$`)
	// allowedSkipReasons matches the skip messages of tests that need external files, or that run only as a
	// subprocess of another test.
	allowedSkipReasons = regexp.MustCompile(`SHARDFEED_CORPUS|Test\w+ starts it`)
)

// missedTests returns the Go tests that should have run, but were skipped by every step.
func (p *plan) missedTests() (tests []string) {
	for test, reason := range p.notes.Skipped {
		if p.mustRunElsewhere(test, reason) && !slices.Contains(p.notes.Ran, test) {
			tests = append(tests, test)
		}
	}
	slices.Sort(tests)
	return tests
}

// mustRunElsewhere reports whether a test that one step skipped with the given reason is required to run in another
// step.
func (p *plan) mustRunElsewhere(test, reason string) bool {
	if p.isPostponed(reason) {
		return false
	}
	if strings.Contains(reason, longVariable) || strings.Contains(reason, nightlyVariable) {
		return true
	}
	// The nightly CI run includes all steps and installs all tools, so a test that it skips would never run at all.
	runsEverything := p.nightlySteps && p.isCI
	return runsEverything && topLevelGoTest.MatchString(test) && !allowedSkipReasons.MatchString(reason)
}

// testStacks queues nightly steps that run the Python tests against old, new and arm64 builds of their dependencies.
func (p *plan) testStacks() {
	p.addAfterBuild(step{name: "old-stack", command: ".ci/stack old", inputs: allButGoTests, verbose: true}.nightlyOnly().withPhase(phaseSerialLast))
	p.testArm64Stack()
	// This result is never cached, because a dependency may have a new release.
	p.addAfterBuild(step{name: "new-stack", command: ".ci/stack new", verbose: true}.nightlyOnly().withPhase(phaseSerialLast))
}

// smokeTestBenchmarks queues a nightly step that runs one iteration of each Go benchmark in the bench and
// trainer/ranks/local packages.
func (p *plan) smokeTestBenchmarks() {
	const packages = "./bench ./cmd/shardfeed/internal/bench/suite ./trainer/ranks/local"
	command := p.onLoopback + "go test -run '^$' -bench . -benchtime 1x " + packages
	p.addAfterBuild(step{name: "benchmarks", command: command, inputs: goInputs(packages)}.nightlyOnly().withPhase(phaseSerialLast))
}
