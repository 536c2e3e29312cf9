package main

import (
	"regexp"
	"slices"
	"strings"
)

var (
	// coreRacePackages matches the packages that are tested with the race detector on every change. They don't import
	// storage, whose dependencies take several minutes to compile with it.
	coreRacePackages = regexp.MustCompile(`^\./(batch|loader|pinned|internal/(base|waiting)/.*)$`)
	// timingSensitivePackages matches the packages whose tests have wall-clock deadlines, which are hard to meet
	// under the race detector.
	timingSensitivePackages = regexp.MustCompile(`/(bench|bench/stress|bench/suite|cmd/shardfeed|internal/storage/source(/.*)?|trainer/ranks/.*)$`)
)

// withCgo is a prefix for a command that needs cgo.
const withCgo = ".ci/with-cgo "

// testConcurrentPackages queues the race detector steps. The core packages are tested on every change, and the other
// concurrent packages nightly.
func (p *plan) testConcurrentPackages() {
	var core, relaxed, timed []string
	for _, pkg := range p.packages {
		switch name := packageDir(pkg.ImportPath); {
		case !pkg.isConcurrent():
		case coreRacePackages.MatchString(name):
			core = append(core, name)
		case timingSensitivePackages.MatchString(name):
			timed = append(timed, name)
		default:
			relaxed = append(relaxed, name)
		}
	}
	if p.canDetectRaces() {
		p.addAfterBuild(p.raceStep("race", phaseParallel, "", core))
		// When they share a slow machine with other steps, the engine and storage tests exceed the default timeout
		// of 10 minutes.
		p.addAfterBuild(p.raceStep("race-others", phaseParallel, " -timeout 30m", relaxed).nightlyOnly())
		p.addAfterBuild(p.raceStep("race-timed", phaseSerialLast, "", timed).nightlyOnly())
	}
}

// isConcurrent reports whether the package's tests are likely to exercise concurrent code, judging mainly by its
// imports.
func (p goPackage) isConcurrent() bool {
	name := packageDir(p.ImportPath)
	if slices.Contains([]string{"./cmd/shardfeed", "./pipeline", "./shards"}, name) || datasetTests.MatchString(name) {
		return true // their tests exercise the goroutines of the packages that they call
	}
	if strings.HasPrefix(name, "./internal/storage/source/") {
		return true // the object store tests exercise the goroutines of package source
	}
	return slices.ContainsFunc(p.Imports, func(imported string) bool {
		return slices.Contains(strings.Split(imported, "/"), "sync")
	})
}

// canDetectRaces reports whether the C compiler that the race detector requires is installed. If not, it adds the
// race detector to the list of skipped checks.
func (p *plan) canDetectRaces() bool {
	ok := p.hasTool(`command -v "${CC:-gcc}"`)
	if !ok {
		p.skip("the race detector", "there is no C compiler")
	}
	return ok
}

// raceStep returns a step that runs the short tests of the given packages with the race detector. It disables go vet,
// which a different step runs.
func (p *plan) raceStep(name string, phase phase, flags string, packages []string) step {
	prefix := p.isolationPrefix()
	if phase == phaseParallel {
		prefix += "nice -n 5 " // avoid starving concurrent steps
	}
	s := cachedGoTest(name, prefix+withCgo+"go test -vet=off -race -short"+flags, strings.Join(packages, " "), p.packages)
	s.inputs = allButPythonTests
	return s.withPhase(phase)
}
