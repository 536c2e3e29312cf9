package main

import (
	"regexp"
	"slices"
	"strings"
)

// These steps stand in for the machine of a newcomer, which has nothing that the gate installs.

// reaches98 is a suffix for the command train. It fails unless the summary has the accuracy that the README promises.
const reaches98 = ` | awk '{ print } /^test accuracy/ { accuracy = $3 + 0 } END { if (accuracy < 98) { print "want 98 % or more"; exit 1 } }'`

// usesLibraries has the packages that load an optional library, and those whose results depend most on one.
var usesLibraries = regexp.MustCompile(`^\./(shards/images(/augment)?|pipeline/internal/imaging|trainer/nn(/.*)?|cmd/shardfeed/internal/(doctor|probe))$`)

// testREADME runs the README's commands as a newcomer, with temporary files on the disk.
func (p *plan) testREADME() {
	prefix := p.onLoopback + p.asNewcomer
	emptyCache := `cache=$(mktemp -d); trap 'rm -rf "$cache"' EXIT; `
	p.runBuilt(step{
		name:    "train",
		command: emptyCache + prefix + `env SHARDFEED_CACHE="$cache" go run ./cmd/shardfeed train` + reaches98,
		inputs:  compiled,
		verbose: true,
	})
	p.runBuilt(cachedGoTest("go", prefix+"go test", "./...", p.packages))
}

// testSkipped tests what a newcomer can't, with all that this machine has. That includes the long tests, which testREADME skips.
func (p *plan) testSkipped() {
	if p.asNewcomer == "" {
		return
	}
	again := p.onLoopback + p.inMemory + "go test -vet=off"
	var whole []string
	for _, pkg := range p.packages {
		if name := folder(pkg.ImportPath); usesLibraries.MatchString(name) {
			whole = append(whole, name)
		}
	}
	p.runBuilt(cachedGoTest("go-libraries", again, strings.Join(whole, " "), p.packages))
	if packages, tests := p.skippedTests("go", whole); len(tests) > 0 {
		only := " -run " + quote("^("+strings.Join(tests, "|")+")$")
		p.runBuilt(cachedGoTest("go-skipped", again+only, strings.Join(packages, " "), p.packages))
	}
}

// skippedTests returns the top-level tests of Go that a step has skipped in whole or in part, and their
// packages. It leaves out the packages in except. Both lists are sorted, so that a command with them can have a record.
func (g *gate) skippedTests(step string, except []string) (packages, tests []string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for name := range g.notesOf[step].Skipped {
		pkg, test, _ := strings.Cut(name, " ")
		if !slices.Contains(except, "./"+pkg) {
			topLevel, _, _ := strings.Cut(test, "/")
			packages = append(packages, "./"+pkg)
			tests = append(tests, topLevel)
		}
	}
	slices.Sort(packages)
	slices.Sort(tests)
	return slices.Compact(packages), slices.Compact(tests)
}

// ofImages has the tests of Python that depend most on the decoders of images.
const ofImages = "{images/test_{images*,loader_native,untouched_photos},write/test_write_{images,untouched},deferred/test_{decoders,will_load}}.py"

// testWithoutLibraries runs Python's tests of images with the built-in decoders.
func (p *plan) testWithoutLibraries() {
	if p.asNewcomer == "" || !p.hasPython {
		return
	}
	// The installed program would load the libraries beside it, so the tests get a copy in another folder.
	const program = `"$PWD/.ci/logs/shardfeed"`
	installed := `"$(` + quote(p.python) + ` -c 'from shardfeed import _command; print(_command.path())')"`
	p.run(step{name: "copy-command", command: "cp " + installed + " " + program, needs: []string{"install-shardfeed"}})
	p.testPython("python-without-libraries", "SHARDFEED_COMMAND="+program+" .ci/without-libraries ", ofImages, allButGoTests, "copy-command")
}
