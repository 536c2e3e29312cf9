package main

import (
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// Each folder of Python's tests runs in a process of its own. Most tests fork workers, and that takes
// twice as long in a process that has imported the frameworks.

const pythonTests = "python/tests/"

// frameworkFolders has the folders in which most tests import Lightning, transformers or torchvision, or run whole programs.
var frameworkFolders = []string{"frameworks", "images", "deferred", "gpu", "manual", "bench", "."}

// pythonFolders returns the folders in python/tests that have tests. "." stands for the files directly in it.
func pythonFolders() []string {
	folders := []string{"."}
	tests, _ := filepath.Glob(pythonTests + "*/test_*.py")
	for _, test := range tests {
		folders = append(folders, folderOfTest(test))
	}
	return slices.Compact(folders)
}

// folderOfTest returns the folder in python/tests that a file is in or below.
func folderOfTest(file string) string {
	folder, _, _ := strings.Cut(path.Dir(strings.TrimPrefix(file, pythonTests)), "/")
	return folder
}

func isPythonTest(file string) bool {
	return strings.HasPrefix(file, pythonTests) && strings.HasPrefix(path.Base(file), "test_") && path.Ext(file) == ".py"
}

func isPage(file string) bool {
	return path.Ext(file) == ".md" && !strings.Contains(file, "testdata/")
}

// foldersThatRunPrograms has the folders whose tests run the manual, the examples, the benchmarks or the release script.
var foldersThatRunPrograms = []string{".", "bench", "frameworks", "manual", "package"}

// A limitedInput is a group of files that only some folders of Python's tests read.
type limitedInput struct {
	paths   *regexp.Regexp
	readers []string
}

// limitedInputs is searched from the top. Files that match no entry are inputs of all folders.
var limitedInputs = []limitedInput{
	{regexp.MustCompile(`^docs/guides/frameworks\.md$`), []string{".", "frameworks", "images", "manual"}},
	{regexp.MustCompile(`^docs/`), []string{".", "frameworks", "manual"}},
	{regexp.MustCompile(`^bench/`), append([]string{"gpu", "images"}, foldersThatRunPrograms...)},
	// Python's loaders use none of this code, although the command that they start contains some of it.
	{regexp.MustCompile(`^(trainer|adapters|examples|release|\.github|cmd/shardfeed/internal/(bench|chart|launch|mnist|train))/`), foldersThatRunPrograms},
}

// pythonInputs selects the files that the tests of a folder may read.
func pythonInputs(folder string) filter {
	return func(file string) bool {
		if !allButGoTests(file) {
			return false
		}
		if isPythonTest(file) {
			// These are the tests that the folder can import: see pythonpath in python/pyproject.toml.
			return slices.Contains([]string{folder, "."}, folderOfTest(file))
		}
		for _, input := range limitedInputs {
			if input.paths.MatchString(file) {
				return slices.Contains(input.readers, folder)
			}
		}
		return !isPage(file) || slices.Contains(foldersThatRunPrograms, folder)
	}
}

func stepOfFolder(folder string) string { return "python-" + strings.Replace(folder, ".", "top", 1) }

// testFolders adds a step for each folder in frameworkFolders, or for each of the other folders.
func (p *plan) testFolders(ofFrameworks bool) {
	for _, folder := range pythonFolders() {
		if slices.Contains(frameworkFolders, folder) == ofFrameworks {
			s := p.pythonStep(stepOfFolder(folder), "", path.Join(folder, "test_*.py"), pythonInputs(folder))
			s.nightly = folder == "bench"
			p.addPython(s)
		}
	}
}

// withoutNightlyTests makes pytest omit the tests in python/tests/nightly.txt.
const withoutNightlyTests = " -m 'not nightly'"

// pythonStep returns a step that runs the files in python/tests that match a pattern of the shell.
// The prefix has more variables, and may end with a wrapper.
func (p *plan) pythonStep(name, prefix, pattern string, inputs filter) step {
	// The command runs with its default heap. By default, PyTorch's idle threads spin, and take the core of Go's tests.
	command := p.isolated() + "env -u GOGC OMP_WAIT_POLICY=passive " + asInWheel + prefix +
		quote(p.python) + " -m pytest -q -rfE --durations 10 -p no:cacheprovider"
	if !p.nightlyTests {
		command += withoutNightlyTests
	}
	s := pytestStep(name, command, pythonTests+pattern, inputs)
	s.needs = []string{"install-shardfeed"}
	return s
}

// addPython appends a step of pythonStep, if this machine has the tests' Python.
func (p *plan) addPython(s step) {
	if p.hasPython {
		p.add(s)
	}
}
