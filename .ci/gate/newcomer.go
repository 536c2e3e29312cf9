package main

import (
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// The steps in this file simulate a new user's machine, which lacks the tools and libraries that the gate installs.

// accuracyCheck is a shell pipeline stage to append to "shardfeed train". It fails if the reported test accuracy is
// below the 98% that the README promises.
const accuracyCheck = ` | awk '{ print } /^test accuracy/ { accuracy = $3 + 0 } END { if (accuracy < 98) { print "want 98 % or more"; exit 1 } }'`

// usesLibraries matches the packages that load an optional native library, or whose results depend heavily on one.
var usesLibraries = regexp.MustCompile(`^\./(shards/images(/augment)?|internal/images|internal/engine/imaging|trainer/nn(/.*)?|cmd/shardfeed/internal/(doctor|probe))$`)

// testREADME queues steps that run the README's commands in a new user's environment, with temporary files on disk.
// The tests also get the variables of a job that a launcher has started. The train command would obey those.
func (p *plan) testREADME() {
	prefix := p.onLoopback + p.asNewcomer
	const emptyCache = `cache=$(mktemp -d); trap "rm -rf \"$cache\"" EXIT; SHARDFEED_CACHE=$cache `
	p.addAfterBuild(step{
		name:    "train",
		command: prefix + "sh -ec " + shellQuote(emptyCache+"go run ./cmd/shardfeed train") + accuracyCheck,
		inputs:  isBuildInput,
		verbose: true,
		phase:   phaseSerialFirst,
	})
	p.addAfterBuild(cachedGoTest("go", prefix+p.inJob+"go test", "./...", p.packages).withPhase(phaseSerialFirst))
}

// testAsRoot queues a step that runs the Go tests as root in a simulated container. Without --nightly, it covers only
// the packages whose tests depend on the user's ID or privileges.
func (p *plan) testAsRoot() {
	if p.asRoot == "" {
		return
	}
	patterns := "./..."
	if !p.nightlySteps {
		patterns = strings.Join(userDependentPackages(p.packages), " ")
	}
	command := p.onLoopback + p.asRoot + p.inJob + "go test -vet=off " + patterns
	p.addAfterBuild(uncachedGoTest("go-root", command, goInputs(patterns)))
}

// dependsOnUser matches test code that checks the user ID, changes permissions, or needs privileges.
var dependsOnUser = regexp.MustCompile(`\.Gete?uid\(|user\.Current\(|\.Ch(mod|own)\(|\.Mount\(|CLONE_NEW|netns\.`)

// userDependentPackages returns the directories of the packages whose tests check the user ID, change permissions, or
// need privileges.
func userDependentPackages(packages []goPackage) (dirs []string) {
	matches := func(file string) bool {
		text, err := os.ReadFile(file)
		return err != nil || dependsOnUser.Match(text) // let go test report an unreadable file
	}
	for _, pkg := range packages {
		tests, _ := filepath.Glob(packageDir(pkg.ImportPath) + "/*_test.go")
		if slices.ContainsFunc(tests, matches) {
			dirs = append(dirs, packageDir(pkg.ImportPath))
		}
	}
	return dirs
}

// rerunSkippedTests queues steps that cover the Go tests that testREADME skips in its minimal environment, including
// the long tests. These steps can use all tools and libraries installed on this machine.
func (p *plan) rerunSkippedTests() {
	if p.asNewcomer == "" {
		return
	}
	testCommand := p.isolationPrefix() + p.checkCache + "go test -vet=off " + p.longTimeout()
	if p.nightlyTests {
		// To cache a result, go test examines each file that the tests have opened. For the nightly cases of
		// TestCombinations, that takes minutes and gigabytes.
		testCommand += " -count=1"
	}
	var libraryPackages []string
	for _, pkg := range p.packages {
		if name := packageDir(pkg.ImportPath); usesLibraries.MatchString(name) {
			libraryPackages = append(libraryPackages, name)
		}
	}
	p.addAfterBuild(cachedGoTest("go-libraries", testCommand, strings.Join(libraryPackages, " "), p.packages))

	// The tests to run are known only after the "go" step, which runs in an earlier phase. This step therefore
	// declares no inputs and always starts. Except in nightly runs, Go's test cache and the per-package records still
	// skip tests that already passed.
	runSkipped := func(j *job) error {
		if !p.hasFinished("go") {
			return errors.New("the step go hasn't ended, so its skipped tests aren't known")
		}
		packages, tests := p.skippedTests("go", libraryPackages)
		if len(tests) == 0 {
			return nil
		}
		runFlag := " -run " + shellQuote("^("+strings.Join(tests, "|")+")$")
		j.step = cachedGoTest(j.name, testCommand+runFlag, strings.Join(packages, " "), p.packages)
		j.machineHash = p.fingerprintMachine()
		return j.runner(j)
	}
	command := testCommand + " # the tests that the step go has skipped"
	p.addAfterBuild(step{name: "go-skipped", command: command, verbose: true, runner: runSkipped})
}

// skippedTests returns the top-level Go tests that the named step skipped, fully or in part, and the directories of
// their packages. It omits the packages in except, and tests that run only nightly. Both lists are sorted.
func (p *plan) skippedTests(step string, except []string) (packages, tests []string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for name, reason := range p.notesByStep[step].Skipped {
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

// imageTestPattern is a shell pattern for the Python tests that depend most on the image decoders.
const imageTestPattern = "{images/test_{images*,loader_native,untouched_photos},write/test_write_{images,untouched},deferred/test_{decoders,will_load}}.py"

// testWithoutLibraries queues a nightly step that repeats the Python image tests with the built-in decoders instead
// of the optional native libraries.
func (p *plan) testWithoutLibraries() {
	if p.asNewcomer == "" {
		return
	}
	// The installed executable would load the libraries bundled with it, so the tests use a copy in another
	// directory.
	const program = `"$PWD/.ci/logs/shardfeed"`
	installed := `"$(` + shellQuote(p.python) + ` -c 'from shardfeed import _command; print(_command.path())')"`
	s := p.pythonStep("python-without-libraries", "SHARDFEED_COMMAND="+program+" .ci/without-libraries ", imageTestPattern, allButGoTests)
	s.command = "cp " + installed + " " + program + "; " + s.command
	p.addPython(s.nightlyOnly())
}
