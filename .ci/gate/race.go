package main

import (
	"regexp"
	"slices"
	"strings"
)

var (
	// racedOnEveryChange has the core: the packages that a batch passes through, and their shared helpers.
	racedOnEveryChange = regexp.MustCompile(`^\./(batch|loader|pinned|pipeline|internal/(base|waiting)|cmd/shardfeed/internal/feed)(/|$)`)
	// The tests of these packages have deadlines on the real clock, which the race detector makes tight.
	hasDeadlines = regexp.MustCompile(`/(bench|cmd/shardfeed|shards/internal/source(/.*)?|trainer/ranks/.*)$`)
)

// slowestWithRaces matches the tests that take half of package pipeline's time under the race detector.
// They check orders, counts and advice with goroutines that its other tests run too.
const slowestWithRaces = `^Test(SelectiveFilters|AccumulationKeeps|Advice|OwnDataEqualsAFile|CursorsStayBelow|ConsumedIsWhat|PackedMixtureFetches|FiltersKeep|RefusalNames)`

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
	if p.allTests {
		p.testRaces(step{name: "race"}, "", core)
	} else {
		p.testRaces(step{name: "race"}, " -skip "+quote(slowestWithRaces), core)
	}
	p.testRaces(step{name: "race-others"}.atNight(), "", relaxed)
	p.testRaces(step{name: "race-timed"}.atNight().in(aloneLast), "", timed)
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

// testRaces adds a step that runs the short tests of some packages with the race detector. It takes
// its name and its schedule from like. Another step runs vet on these packages.
func (p *plan) testRaces(like step, flags string, packages []string) {
	if !p.has(`command -v "${CC:-gcc}"`) {
		p.skip("the race detector", "there is no C compiler")
		return
	}
	if len(packages) == 0 {
		return
	}
	prefix := p.isolated()
	if like.phase == shared {
		prefix += "nice -n 5 " // so that it doesn't starve the steps beside it
	}
	s := cachedGoTest(like.name, prefix+withCgo+"go test -vet=off -race -short"+flags, strings.Join(packages, " "), p.packages)
	s.inputs, s.nightly, s.phase = allButPythonTests, like.nightly, like.phase
	p.addBuilt(s)
}
