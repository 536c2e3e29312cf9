package main

import (
	"regexp"
	"slices"
	"strings"
)

var (
	// racedOnEveryChange has the core, apart from package pipeline itself: see ofPipelineWithRaces.
	racedOnEveryChange = regexp.MustCompile(`^\./(batch|loader|pinned|pipeline/internal|internal/(base|waiting)|cmd/shardfeed/internal/feed)(/|$)`)
	// The tests of these packages have deadlines on the real clock, which the race detector makes tight.
	hasDeadlines = regexp.MustCompile(`/(bench|cmd/shardfeed|shards/internal/source(/.*)?|trainer/ranks/.*)$`)
)

// ofPipelineWithRaces matches the tests of package pipeline that are about its goroutines. The others check orders,
// counts and advice, and take four times as long under the race detector.
const ofPipelineWithRaces = `Parallel|Cancel|Contract|Workers|Stages|Close|Break|StreamResumesWithAnyBatchSize|LostShardIsReplaced`

// withCgo is a prefix for a command that needs cgo.
const withCgo = ".ci/with-cgo "

// testConcurrentPackages runs the race detector on the core for every change, and on the other concurrent packages at night.
func (p *plan) testConcurrentPackages() {
	var core, relaxed, timed []string
	for _, pkg := range p.packages {
		switch name := folder(pkg.ImportPath); {
		case !pkg.isConcurrent():
		case racedOnEveryChange.MatchString(name):
			core = append(core, name)
		case hasDeadlines.MatchString(name):
			timed = append(timed, name)
		default:
			relaxed = append(relaxed, name)
		}
	}
	if p.canDetectRaces() {
		p.addBuilt(p.raceStep("race", shared, "", core))
		p.addBuilt(p.raceStep("race-pipeline", shared, " -run "+quote(ofPipelineWithRaces), []string{"./pipeline"}))
		// Beside other steps on a slow machine, packages pipeline and shards exceed Go's default of 10 minutes.
		p.addBuilt(p.raceStep("race-others", shared, " -timeout 30m", relaxed).atNight())
		p.addBuilt(p.raceStep("race-timed", aloneLast, "", timed).atNight())
	}
}

// isConcurrent reports whether the tests of a package reach code that starts goroutines.
func (p goPackage) isConcurrent() bool {
	name := folder(p.ImportPath)
	if name == "./cmd/shardfeed" {
		return true // its tests reach the goroutines of all other packages
	}
	if strings.HasPrefix(name, "./shards/internal/source/") {
		return true // the tests of a store reach the goroutines of package source
	}
	return slices.ContainsFunc(p.Imports, func(imported string) bool {
		return slices.Contains(strings.Split(imported, "/"), "sync")
	})
}

// canDetectRaces reports whether the race detector works here. If it doesn't, that is listed as skipped.
func (p *plan) canDetectRaces() bool {
	ok := p.has(`command -v "${CC:-gcc}"`)
	if !ok {
		p.skip("the race detector", "there is no C compiler")
	}
	return ok
}

// raceStep returns a step that runs the short tests of some packages with the race detector. Another step runs vet on them.
func (p *plan) raceStep(name string, phase phase, flags string, packages []string) step {
	prefix := p.isolated()
	if phase == shared {
		prefix += "nice -n 5 " // so that it doesn't starve the steps beside it
	}
	s := cachedGoTest(name, prefix+withCgo+"go test -vet=off -race -short"+flags, strings.Join(packages, " "), p.packages)
	s.inputs = allButPythonTests
	return s.in(phase)
}
