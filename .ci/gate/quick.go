package main

import (
	"os"
	"path"
	"slices"
	"strings"
)

// These always run with --quick.
var (
	corePackages = []string{"./internal/lint", "./batch", "./loader", "./sampler", "./pipeline"}
	coreTests    = []string{"test_loader.py", "test_write.py", "dataloader/test_dataloader.py", "stream/test_stream.py", "package/test_packages.py"}
)

// testFoldersOf maps each package in python/shardfeed to the folders in python/tests that test it.
// The modules directly in python/shardfeed serve all packages, and the core's tests cover them.
var testFoldersOf = map[string][]string{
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

// alsoTestedBy maps a Go package to another one that has many of its tests.
var alsoTestedBy = map[string]string{"batch": "./pipeline/internal/structtest"}

// fromThisTree makes Python's tests import the package from this tree, so that nothing has to be installed.
const fromThisTree = `PYTHONPATH="$PWD/python" SHARDFEED_COMMAND="$PWD/.ci/logs/shardfeed" `

// quick runs the lint, the short tests of the core, and the tests of the changed code. They need no emulator.
func (p *plan) quick() {
	os.Unsetenv("CI") // so that the tests of missing emulators and models are skipped
	p.skip("most tests", "they need .ci/run without --quick")
	changed, err := changedFiles()
	if err != nil {
		p.skip("the tests of changed files", "git can't tell which have changed")
	}
	together(p.installPython, func() {
		p.run(step{name: "build", command: "go build -o .ci/logs/shardfeed ./cmd/shardfeed"})
	})
	p.survey()
	plain, raced := quickPackages(p.packages, changed)
	addTests := func(name, pattern string, inputs filter) {
		s := p.pythonStep(name, fromThisTree, pattern, inputs)
		s.needs = []string{"build"}
		p.addPython(s)
	}
	folders := quickFolders(changed)
	for _, folder := range folders {
		addTests("quick-"+stepOfFolder(folder), folder+"/test_*.py", pythonInputs(folder))
	}
	addTests("quick-python", "{"+strings.Join(quickTests(changed, folders), ",")+"}", allButGoTests)
	p.addBuilt(cachedGoTest("quick-go", p.isolated()+"go test -vet=off -short", strings.Join(plain, " "), p.packages))
	p.addBuilt(step{name: "quick-vet", command: "go vet " + strings.Join(plain, " "), inputs: compiled})
	p.lintPython()
	if slices.ContainsFunc(changed, func(file string) bool { return strings.HasPrefix(file, ".ci/") }) {
		p.testGate()
	}
	if len(raced) > 0 && p.canDetectRaces() {
		p.addBuilt(p.raceStep("quick-race", aloneLast, "", raced))
	}
	p.runSteps()
}

// changedFiles returns the files that differ from the commit at which this branch has left main,
// committed or not. If there are none, it returns those of the last commit.
func changedFiles() ([]string, error) {
	text, err := output("bash", "-c", `
		base=$(git merge-base HEAD main || git merge-base HEAD origin/main || echo HEAD)
		{ git diff --no-renames --name-only "$base" && git ls-files --others --exclude-standard; } | grep . ||
			git diff --no-renames --name-only HEAD~1 HEAD`)
	return strings.Split(text, "\n"), err
}

// quickPackages returns the Go packages to test plainly, and those to test with the race detector.
// The first are the core, the changed packages, and all above those, since a package in an
// internal folder is often tested only through its parent. The second have a changed Go file.
func quickPackages(packages []goPackage, changed []string) (plain, raced []string) {
	for _, p := range packages {
		name := folder(p.ImportPath)
		isBelow := func(file string) bool { return strings.HasPrefix(file, testedAs(name)+"/") }
		isOwn := func(file string) bool { return path.Ext(file) == ".go" && testedAs(path.Dir(file)) == testedAs(name) }
		isTestedHere := func(file string) bool { return isBelow(file) || alsoTestedBy[path.Dir(file)] == name }
		if slices.Contains(corePackages, name) || slices.ContainsFunc(changed, isTestedHere) {
			plain = append(plain, name)
		}
		if slices.ContainsFunc(changed, isOwn) {
			raced = append(raced, name)
		}
	}
	return plain, raced
}

// testedAs returns the folder that a folder counts as for quickPackages. Package source and those below it
// count as one, because much of their shared code is tested only by the tests of the stores.
func testedAs(dir string) string {
	const source = "shards/internal/source"
	dir = path.Clean(dir)
	if strings.HasPrefix(dir, source+"/") {
		return source
	}
	return dir
}

// quickFolders returns the folders in python/tests that test the changed packages of Python.
func quickFolders(changed []string) (folders []string) {
	for _, file := range changed {
		if inPackage, ok := strings.CutPrefix(file, "python/shardfeed/"); ok {
			name, _, _ := strings.Cut(inPackage, "/")
			folders = append(folders, testFoldersOf[name]...)
		}
	}
	slices.Sort(folders)
	return slices.Compact(folders)
}

// quickTests returns the test files of Python's core, and the changed ones, as paths in python/tests.
// It omits the files in the given folders, which run as a whole.
func quickTests(changed, wholeFolders []string) []string {
	tests := slices.Clone(coreTests)
	for _, file := range changed {
		if _, err := os.Stat(file); err == nil && isPythonTest(file) {
			tests = append(tests, strings.TrimPrefix(file, pythonTests))
		}
	}
	tests = slices.DeleteFunc(tests, func(test string) bool { return slices.Contains(wholeFolders, path.Dir(test)) })
	slices.Sort(tests)
	return slices.Compact(tests)
}
