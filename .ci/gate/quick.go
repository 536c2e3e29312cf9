package main

import (
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
)

// The Go packages and Python test files that --quick always tests, regardless of which files changed.
var (
	corePackages = []string{"./internal/lint", "./batch", "./loader", "./sampler", "./pipeline", "./internal/engine"}
	coreTests    = []string{
		"test_loader.py", "test_write.py", "dataloader/test_dataloader.py", "stream/test_stream.py",
		"package/test_packages.py", "package/test_typing.py",
	}
)

// testDirsByPackage maps each package in python/shardfeed to the directories in python/tests that test it. The
// top-level modules of python/shardfeed are shared by all packages, and are covered by coreTests.
var testDirsByPackage = map[string][]string{
	"_base":       {"dataloader", "package"},
	"_batches":    {"loader"},
	"_data":       {"dataset", "stream"},
	"_dataloader": {"dataloader", "remote", "resume"},
	"_deferred":   {"deferred"},
	"_feed":       {"loader"},
	"_frameworks": {"frameworks"},
	"_imaging":    {"deferred"},
	"_launcher":   {"package"},
	"_loading":    {"loader", "resume"},
	"_native":     {"images"},
	"_options":    {"loader"},
	"_pace":       {"dataloader"},
	"_random":     {"dataloader", "loader"},
	"_running":    {"dataloader", "loader", "resume"},
	"_sharing":    {"sharing"},
	"_transforms": {"loader", "stream"},
	"_workers":    {"dataloader", "loader"},
	"_writing":    {"write"},
}

// alsoTestedBy maps a Go package to a second package that contains many of its tests.
var alsoTestedBy = map[string]string{"batch": "./pipeline/internal/structtest", "internal/storage": "./shards", "shards": "./internal/storage"}

// datasetTests matches the packages that test storage on whole datasets, and so cover all of its stages.
var datasetTests = regexp.MustCompile(`^\./internal/(storage/verify|storagetest/(caching|discovery|indexes|media|tables))$`)

// sourceTreeEnv is a command prefix that makes the Python tests use shardfeed from the source tree, so that it need
// not be installed.
const sourceTreeEnv = `PYTHONPATH="$PWD/python" SHARDFEED_COMMAND="$PWD/.ci/logs/shardfeed" `

// runQuick implements --quick. It runs the linters, the short tests of the core packages, and the tests of the
// changed code. No storage emulator is required.
func (p *plan) runQuick() {
	os.Unsetenv("CI") // skip, rather than fail, tests that need a missing emulator or model
	p.skip("most tests", "they need .ci/run without --quick")
	changed, err := changedFiles()
	if err != nil {
		p.skip("the tests of changed files", "git can't tell which have changed")
	}
	runConcurrently(p.installPython, func() {
		p.run(step{name: "build", command: "go build -o .ci/logs/shardfeed ./cmd/shardfeed"})
	})
	p.probeMachine()
	plain, withRace := quickPackages(p.packages, changed)
	addTests := func(name, pattern string, inputs filter) {
		s := p.pythonStep(name, sourceTreeEnv, pattern, inputs)
		s.needs = []string{"build"}
		p.addPython(s)
	}
	folders := quickTestDirs(changed)
	for _, folder := range folders {
		addTests("quick-"+pythonStepName(folder), folder+"/test_*.py", pythonInputs(folder))
	}
	addTests("quick-python", "{"+strings.Join(quickTests(changed, folders), ",")+"}", allButGoTests)
	p.addAfterBuild(cachedGoTest("quick-go", p.isolationPrefix()+"go test -vet=off -short", strings.Join(plain, " "), p.packages))
	p.addAfterBuild(step{name: "quick-vet", command: "go vet " + strings.Join(plain, " "), inputs: isBuildInput})
	p.lintPython()
	if slices.ContainsFunc(changed, func(file string) bool { return strings.HasPrefix(file, ".ci/") }) {
		p.testGate()
	}
	if len(withRace) > 0 && p.canDetectRaces() {
		p.addAfterBuild(p.raceStep("quick-race", phaseSerialLast, "", withRace))
	}
	p.runSteps()
}

// changedFiles returns the files that have changed since this branch diverged from main, including uncommitted
// changes. If there are none, it returns the files changed by the last commit.
func changedFiles() ([]string, error) {
	text, err := commandOutput("bash", "-c", `
		base=$(git merge-base HEAD main || git merge-base HEAD origin/main || echo HEAD)
		{ git diff --no-renames --name-only "$base" && git ls-files --others --exclude-standard; } | grep . ||
			git diff --no-renames --name-only HEAD~1 HEAD`)
	return strings.Split(text, "\n"), err
}

// quickPackages selects the Go packages that --quick tests, given the changed files.
//
// plain lists the packages to test without the race detector: the core packages, the changed packages, and their
// ancestors, because an internal package is often tested only through its parent. withRace lists the packages with a
// changed Go file, which are also tested with the race detector.
func quickPackages(packages []goPackage, changed []string) (plain, withRace []string) {
	for _, p := range packages {
		name := packageDir(p.ImportPath)
		isBelow := func(file string) bool { return strings.HasPrefix(file, testGroupDir(name)+"/") }
		isPackageSource := func(file string) bool {
			return path.Ext(file) == ".go" && testGroupDir(path.Dir(file)) == testGroupDir(name)
		}
		isTestedHere := func(file string) bool {
			isStorage := strings.HasPrefix(file, "internal/storage/") || path.Dir(file) == "internal/storagetest"
			return isBelow(file) || alsoTestedBy[path.Dir(file)] == name || isStorage && datasetTests.MatchString(name)
		}
		if slices.Contains(corePackages, name) || slices.ContainsFunc(changed, isTestedHere) {
			plain = append(plain, name)
		}
		if slices.ContainsFunc(changed, isPackageSource) {
			withRace = append(withRace, name)
		}
	}
	return plain, withRace
}

// testGroupDir maps a package directory to the root of the group of packages that are tested together, which is
// normally dir itself. internal/storage/source and its subpackages form one group, because much of their shared code
// is covered only by the object store tests.
func testGroupDir(dir string) string {
	const source = "internal/storage/source"
	dir = path.Clean(dir)
	if strings.HasPrefix(dir, source+"/") {
		return source
	}
	return dir
}

// quickTestDirs returns the directories in python/tests that test the Python packages containing the changed files.
func quickTestDirs(changed []string) (dirs []string) {
	for _, file := range changed {
		if inPackage, ok := strings.CutPrefix(file, "python/shardfeed/"); ok {
			name, _, _ := strings.Cut(inPackage, "/")
			dirs = append(dirs, testDirsByPackage[name]...)
		}
	}
	slices.Sort(dirs)
	return slices.Compact(dirs)
}

// quickTests returns the core Python test files plus any changed test files, as paths relative to python/tests. It
// omits the files in coveredDirs, because those directories are tested in full.
func quickTests(changed, coveredDirs []string) []string {
	tests := slices.Clone(coreTests)
	for _, file := range changed {
		if _, err := os.Stat(file); err == nil && isPythonTest(file) {
			tests = append(tests, strings.TrimPrefix(file, pythonTests))
		}
	}
	tests = slices.DeleteFunc(tests, func(test string) bool { return slices.Contains(coveredDirs, path.Dir(test)) })
	slices.Sort(tests)
	return slices.Compact(tests)
}
