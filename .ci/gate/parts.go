package main

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"time"
)

// A part is a series of steps that needs no other part. The workflow ci.yml has a job for each.
type part struct {
	name string
	lane int // parts in different lanes run at the same time
	// first runs before the lanes begin, if it is set: it starts so many threads that it would starve them.
	first func(*plan)
	// steps runs in that lane. alone runs after all lanes have ended, if it is set: its tests
	// start ranks that wait for each other with deadlines, so they need the cores for themselves.
	steps, alone func(*plan)
}

const lanes = 3

var parts = []part{
	{name: "python", lane: 0, steps: func(p *plan) {
		p.testFolders(false)
		p.testPortable()
	}},
	{name: "frameworks", lane: 1, alone: (*plan).testStacks, steps: func(p *plan) {
		p.testFolders(true)
		p.testWithoutLibraries()
	}},
	{name: "go", lane: 2, first: (*plan).testREADME, alone: (*plan).tryBenchmarks, steps: (*plan).testGo},
	{name: "lint", lane: 1, steps: func(p *plan) {
		p.lintGo()
		p.lintPython()
		p.vetDarwin()
	}},
	{name: "platforms", lane: 2, alone: (*plan).testMPI, steps: func(p *plan) {
		p.testGPUs()
		p.testArm64()
	}},
	{name: "race", lane: 2, steps: func(p *plan) {
		relaxed, _ := p.concurrentPackages()
		p.testRaces("race", "nice -n 5 ", relaxed)
	}, alone: func(p *plan) {
		_, timed := p.concurrentPackages()
		p.testRaces("race-timed", "", timed)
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

// runParts installs what the tests need, runs some parts, and prints how long each has taken.
func (p *plan) runParts(chosen []part) {
	os.Setenv("SHARDFEED_TEST_LONG", "1") // see internal/testsupport/long
	p.install()
	p.survey()
	if !p.all {
		p.skip("other versions of Python's libraries, Python on arm64, the baselines on the portable path, trials of the benchmarks, "+
			"and the race detector for the tests of benchmarks, samplers, images and Arrow files", "they need --all")
	}
	p.build()
	if p.hasPython {
		pip := asInWheel + quote(p.python) + " -m pip"
		p.run(step{name: "install-shardfeed", command: pip + " install -q --force-reinstall --no-deps --no-build-isolation ./python"})
	}

	took := make([]time.Duration, len(chosen))
	timed := func(i int, steps func(*plan)) {
		started := time.Now()
		steps(p)
		took[i] += time.Since(started)
	}
	for i, each := range chosen {
		if each.first != nil {
			timed(i, each.first)
		}
	}
	var series []func()
	for lane := range lanes {
		series = append(series, func() {
			for i, each := range chosen {
				if each.lane == lane {
					timed(i, each.steps)
				}
			}
		})
	}
	p.beside(series...)
	for i, each := range chosen {
		if each.alone != nil {
			timed(i, each.alone)
		}
		p.printf("the part %s took %.0f s", each.name, took[i].Seconds())
	}
	if len(chosen) == len(parts) {
		for _, what := range p.leftOut() {
			p.fail(failure{step: what, why: "no part has run it"})
		}
	}
}

// leftOut returns the long tests and the folders of Python's tests that haven't run.
func (p *plan) leftOut() (all []string) {
	for test, why := range p.notes.Skipped {
		if strings.Contains(why, "SHARDFEED_TEST_LONG") && !slices.Contains(p.notes.Ran, test) {
			all = append(all, test)
		}
	}
	for _, folder := range pythonFolders() {
		if _, ran := p.notesOf[stepOfFolder(folder)]; !ran && p.hasPython && folder != "bench" {
			all = append(all, stepOfFolder(folder))
		}
	}
	return all
}

// testStacks runs Python's tests with other versions of the libraries.
func (p *plan) testStacks() {
	if !p.all {
		return
	}
	p.runBuilt(step{name: "old-stack", command: ".ci/stack old", inputs: allButGoTests, verbose: true})
	p.testArm64Stack()
	// It has no record, since a library may have a new release.
	p.runBuilt(step{name: "new-stack", command: ".ci/stack new", verbose: true})
}

// tryBenchmarks runs each benchmark of Go once.
func (p *plan) tryBenchmarks() {
	if p.all {
		const packages = "./bench ./trainer/ranks/local"
		p.runBuilt(step{name: "benchmarks", command: p.onLoopback + "go test -run '^$' -bench . -benchtime 1x " + packages, inputs: goInputs(packages)})
	}
}
