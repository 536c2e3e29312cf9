package main

import (
	"errors"
	"os"
	"path/filepath"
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
	p.addBuilt(step{
		name:    "train",
		command: emptyCache + prefix + `env SHARDFEED_CACHE="$cache" go run ./cmd/shardfeed train` + reaches98,
		inputs:  compiled,
		verbose: true,
		phase:   aloneFirst,
	})
	p.addBuilt(cachedGoTest("go", prefix+p.checkCache+"go test", "./...", p.packages).in(aloneFirst))
}

// testAsRoot runs the README's tests as root in a container. Without --all, it runs only the packages whose tests depend on the user.
func (p *plan) testAsRoot() {
	if p.asRoot == "" {
		return
	}
	patterns := "./..."
	if !p.nightlySteps {
		patterns = strings.Join(userDependentPackages(p.packages), " ")
	}
	command := p.onLoopback + p.asRoot + p.checkCache + "go test -vet=off " + patterns
	p.addBuilt(uncachedGoTest("go-root", command, goInputs(patterns)))
}

// dependsOnUser matches test code that checks the user ID, changes permissions, or needs privileges.
var dependsOnUser = regexp.MustCompile(`\.Gete?uid\(|user\.Current\(|\.Ch(mod|own)\(|\.Mount\(|CLONE_NEW|netns\.`)

// userDependentPackages returns the folders of the packages that have a test file which matches dependsOnUser.
func userDependentPackages(packages []goPackage) (folders []string) {
	matches := func(file string) bool {
		text, err := os.ReadFile(file)
		return err != nil || dependsOnUser.Match(text) // go test reports a file that can't be read
	}
	for _, pkg := range packages {
		tests, _ := filepath.Glob(folder(pkg.ImportPath) + "/*_test.go")
		if slices.ContainsFunc(tests, matches) {
			folders = append(folders, folder(pkg.ImportPath))
		}
	}
	return folders
}

// testSkipped tests what a newcomer can't, with all that this machine has. That includes the long tests, which testREADME skips.
func (p *plan) testSkipped() {
	if p.asNewcomer == "" {
		return
	}
	again := p.isolated() + p.checkCache + "go test -vet=off"
	var whole []string
	for _, pkg := range p.packages {
		if name := folder(pkg.ImportPath); usesLibraries.MatchString(name) {
			whole = append(whole, name)
		}
	}
	p.addBuilt(cachedGoTest("go-libraries", again, strings.Join(whole, " "), p.packages))

	// The list of tests is known only after the step go, which runs in an earlier phase. So this step has no
	// inputs, and always starts. Go's cache and the records of the packages spare the tests that are green.
	runSkipped := func(j *job) error {
		if !p.hasEnded("go") {
			return errors.New("the step go hasn't ended, so its skipped tests aren't known")
		}
		packages, tests := p.skippedTests("go", whole)
		if len(tests) == 0 {
			return nil
		}
		only := " -run " + quote("^("+strings.Join(tests, "|")+")$")
		j.step = cachedGoTest(j.name, again+only, strings.Join(packages, " "), p.packages)
		j.machine = p.machine()
		return j.runner(j)
	}
	command := again + " # the tests that the step go has skipped"
	p.addBuilt(step{name: "go-skipped", command: command, verbose: true, runner: runSkipped})
}

// skippedTests returns the top-level tests of Go that a step has skipped in whole or in part, and their packages.
// It omits the packages in except, and tests that are postponed to the nightly run. Both lists are sorted.
func (p *plan) skippedTests(step string, except []string) (packages, tests []string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for name, reason := range p.notesOf[step].Skipped {
		pkg, test, _ := strings.Cut(name, " ")
		if !slices.Contains(except, "./"+pkg) && !p.isPostponed(reason) {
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

// testWithoutLibraries repeats Python's tests of images with the built-in decoders.
func (p *plan) testWithoutLibraries() {
	if p.asNewcomer == "" {
		return
	}
	// The installed program would load the libraries beside it, so the tests get a copy in another folder.
	const program = `"$PWD/.ci/logs/shardfeed"`
	installed := `"$(` + quote(p.python) + ` -c 'from shardfeed import _command; print(_command.path())')"`
	s := p.pythonStep("python-without-libraries", "SHARDFEED_COMMAND="+program+" .ci/without-libraries ", ofImages, allButGoTests)
	s.command = "cp " + installed + " " + program + "; " + s.command
	p.addPython(s.atNight())
}
