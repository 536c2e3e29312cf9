package main

import (
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// Each Python test directory runs in a separate process. Most tests fork workers, and forking takes twice as long
// once a process has imported the training frameworks.

const pythonTests = "python/tests/"

// frameworkDirs lists the test directories in which most tests import Lightning, transformers or torchvision, or run
// complete programs.
var frameworkDirs = []string{"frameworks", "images", "deferred", "gpu", "manual", "bench", "."}

// pythonTestDirs returns the subdirectories of python/tests that contain tests, plus "." for python/tests itself.
func pythonTestDirs() []string {
	folders := []string{"."}
	tests, _ := filepath.Glob(pythonTests + "*/test_*.py")
	for _, test := range tests {
		folders = append(folders, pythonTestDir(test))
	}
	return slices.Compact(folders)
}

// pythonTestDir returns the top-level subdirectory of python/tests that contains file, or "." if file is directly in
// python/tests.
func pythonTestDir(file string) string {
	folder, _, _ := strings.Cut(path.Dir(strings.TrimPrefix(file, pythonTests)), "/")
	return folder
}

func isPythonTest(file string) bool {
	return strings.HasPrefix(file, pythonTests) && strings.HasPrefix(path.Base(file), "test_") && path.Ext(file) == ".py"
}

func isDocPage(file string) bool {
	return path.Ext(file) == ".md" && !strings.Contains(file, "testdata/")
}

// endToEndDirs lists the test directories that run code from the manual, the examples, the benchmarks or the release
// script.
var endToEndDirs = []string{".", "bench", "frameworks", "manual", "package"}

// A limitedInput describes a set of files that affect only the listed Python test directories.
type limitedInput struct {
	paths    *regexp.Regexp
	testDirs []string
}

// limitedInputs lists the files that affect only specific Python test directories. The first matching entry applies.
// Source files that match no entry affect all directories.
var limitedInputs = []limitedInput{
	{regexp.MustCompile(`^docs/guides/frameworks\.md$`), []string{".", "frameworks", "images", "manual"}},
	{regexp.MustCompile(`^docs/`), []string{".", "frameworks", "manual"}},
	{regexp.MustCompile(`^bench/`), append([]string{"gpu", "images"}, endToEndDirs...)},
	// The Python loaders never run this code, although parts of it are linked into the executable that they start.
	{regexp.MustCompile(`^(trainer|adapters|examples|release|\.github|cmd/shardfeed/internal/(bench|chart|launch|mnist|train))/`), endToEndDirs},
}

// pythonInputs returns a filter for the files that the Python tests in dir may read.
func pythonInputs(dir string) filter {
	return func(file string) bool {
		if !allButGoTests(file) {
			return false
		}
		if isPythonTest(file) {
			// A test can import only from its own directory and python/tests: see pythonpath in
			// python/pyproject.toml.
			return slices.Contains([]string{dir, "."}, pythonTestDir(file))
		}
		for _, input := range limitedInputs {
			if input.paths.MatchString(file) {
				return slices.Contains(input.testDirs, dir)
			}
		}
		return !isDocPage(file) || slices.Contains(endToEndDirs, dir)
	}
}

func pythonStepName(dir string) string { return "python-" + strings.Replace(dir, ".", "top", 1) }

// testPythonDirs queues one step per Python test directory. It covers the directories in frameworkDirs if frameworks
// is true, and all remaining directories otherwise.
func (p *plan) testPythonDirs(frameworks bool) {
	for _, folder := range pythonTestDirs() {
		if slices.Contains(frameworkDirs, folder) == frameworks {
			s := p.pythonStep(pythonStepName(folder), "", path.Join(folder, "test_*.py"), pythonInputs(folder))
			s.nightly = folder == "bench"
			p.addPython(s)
		}
	}
}

// withoutNightlyTests is the pytest option that deselects the tests listed in python/tests/nightly.txt.
const withoutNightlyTests = " -m 'not nightly'"

// pythonStep returns a step that runs pytest on the files in python/tests that match a shell pattern. prefix is
// inserted before the Python command. It may contain environment variable assignments, followed by a wrapper script.
func (p *plan) pythonStep(name, prefix, pattern string, inputs filter) step {
	// Unset GOGC, so that the shardfeed command runs with its default heap size. Set OMP_WAIT_POLICY, because
	// PyTorch's idle threads would otherwise spin and take CPU time from the Go tests.
	command := p.isolationPrefix() + "env -u GOGC OMP_WAIT_POLICY=passive " + wheelBuildEnv + prefix +
		shellQuote(p.python) + " -m pytest -q -rfE --durations 10 -p no:cacheprovider"
	if !p.nightlyTests {
		command += withoutNightlyTests
	}
	s := pytestStep(name, command, pythonTests+pattern, inputs)
	s.needs = []string{"install-shardfeed"}
	return s
}

// addPython queues the Python test step s if the Python test environment is installed.
func (p *plan) addPython(s step) {
	if p.hasPython {
		p.add(s)
	}
}
