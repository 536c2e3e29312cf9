package main

import (
	"path"
	"path/filepath"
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

// pythonInputs selects the files that the tests of a folder may read. That is all but Go's tests,
// and those of Python that they can't import: see pythonpath in python/pyproject.toml.
func pythonInputs(folder string) filter {
	return func(file string) bool {
		if isPythonTest(file) {
			return slices.Contains([]string{folder, ".", "loader"}, folderOfTest(file))
		}
		return allButGoTests(file)
	}
}

func stepOfFolder(folder string) string { return "python-" + strings.Replace(folder, ".", "top", 1) }

// testFolders runs the tests in frameworkFolders, or those in all other folders.
func (p *plan) testFolders(ofFrameworks bool) {
	for _, folder := range pythonFolders() {
		if slices.Contains(frameworkFolders, folder) == ofFrameworks && (p.all || folder != "bench") {
			p.testPython(stepOfFolder(folder), "", path.Join(folder, "test_*.py"), pythonInputs(folder), "install-shardfeed")
		}
	}
}

// testPython runs the files in python/tests that match a pattern of the shell. The prefix has more
// variables, and may end with a wrapper.
func (p *plan) testPython(name, prefix, pattern string, inputs filter, needs string) {
	if !p.hasPython {
		return
	}
	// The command runs with its default heap. By default, PyTorch's idle threads spin, and take the core of Go's tests.
	command := p.onLoopback + p.inMemory + "env -u GOGC OMP_WAIT_POLICY=passive " + asInWheel + prefix +
		quote(p.python) + " -m pytest -q -rfE --durations 10 -p no:cacheprovider"
	s := pytestStep(name, command, pythonTests+pattern, inputs)
	s.needs = []string{needs}
	p.run(s)
}
