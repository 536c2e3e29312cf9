package main

import (
	"cmp"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// pythonTestSource returns the source of a pytest test that appends name to the file $TRACE and then executes
// statement.
func pythonTestSource(name, statement string) string {
	return "import os, pytest\ndef test():\n    print('" + name + "', file=open(os.environ['TRACE'], 'a'))\n    " + statement + "\n"
}

func TestOnlyChangedOrFailedPythonTestsAreRerun(t *testing.T) {
	python := shellQuote(cmp.Or(os.Getenv("SHARDFEED_PYTHON"), "python3"))
	if !commandSucceeds(python + " -c 'import pytest'") {
		t.Skip("SHARDFEED_PYTHON may name a Python that has pytest")
	}
	c := newTestRepo(t, map[string]string{
		"python/tests/one/test_a.py":         pythonTestSource("a", "pytest.skip('no tool')"),
		"python/tests/two/test_c_b.py":       pythonTestSource("b", "assert False"),
		"python/tests/two/test_c.py":         "import missing",
		"python/tests/three/test_skipped.py": "import pytest\npytest.importorskip('missing')",
	})
	check := func(passed bool, trace string) string {
		t.Helper()
		command := "PYTEST_DISABLE_PLUGIN_AUTOLOAD=1 " + python + " -B -m pytest -q -p no:cacheprovider"
		var steps []step
		for _, folder := range []string{"one", "two", "three"} {
			steps = append(steps, pytestStep(folder, command, pythonTests+folder+"/test_*.py", pythonInputs(folder)))
		}
		return c.checkSteps(passed, trace, steps...)
	}
	c.checkContains(check(false, "a b"), "in python/tests/two/test_c.py, python/tests/two/test_c_b.py,", "1 failed, 1 error in ")

	c.writeFile("python/tests/two/test_c_b.py", pythonTestSource("b", "pass"))
	c.writeFile("python/tests/two/test_c.py", pythonTestSource("c", "pass"))
	c.checkContains(check(true, "b c"), "one: skipped", "three: skipped", "2 passed in ", "no tool", "could not import 'missing'")
	check(true, "")

	for _, statement := range []string{"os._exit(0)", "pytest.exit('early', 0)", "raise KeyboardInterrupt"} {
		c.writeFile("python/tests/one/test_a.py", pythonTestSource("a", statement))
		check(false, "a")
	}
	c.writeFile("python/tests/one/test_a.py", pythonTestSource("a", "pass"))
	c.writeFile("python/shardfeed/new.py", "")
	check(true, "a b c")
}

func TestPytestStepAllowsNightlyOnlyFiles(t *testing.T) {
	python := shellQuote(cmp.Or(os.Getenv("SHARDFEED_PYTHON"), "python3"))
	if !commandSucceeds(python + " -c 'import pytest'") {
		t.Skip("SHARDFEED_PYTHON may name a Python that has pytest")
	}
	c := newTestRepo(t, map[string]string{"python/tests/test_a.py": "import pytest\n@pytest.mark.nightly\ndef test(): ..."})
	s := pytestStep("top", "PYTEST_DISABLE_PLUGIN_AUTOLOAD=1 "+python+" -B -m pytest -p no:cacheprovider"+withoutNightlyTests, pythonTests+"test_*.py", nil)
	c.checkSteps(false, "", s)
	c.writeFile(pythonTests+"nightly.txt", "test_a.py::test covered-by test_b.py\n")
	c.checkSteps(true, "", s)
}

func TestPythonStepInputFiles(t *testing.T) {
	for file, want := range map[string]bool{
		"python/tests/write/test_write_rows.py":        true,
		"python/tests/test_loader.py":                  true,
		"python/tests/support/stores.py":               true,
		"python/tests/manual/test_guides.py":           false,
		"python/tests/frameworks/programs/on_guide.py": true,
		"examples/python/plain.py":                     false,
		"loader/loader.go":                             true,
		"loader/loader_test.go":                        false,
		"shards/testdata/README.md":                    true,
		"docs/guide.md":                                false,
		"README.md":                                    false,
		"trainer/loop/training.go":                     false,
	} {
		if pythonInputs("write")(file) != want {
			t.Errorf("%s as an input of the folder write: want %v", file, want)
		}
	}
	for _, file := range []string{"docs/guide.md", "README.md", "trainer/loop/training.go", "examples/python/plain.py", "bench/recipes/waits.py"} {
		if !pythonInputs("manual")(file) {
			t.Errorf("%s is not an input of the folder manual", file)
		}
	}
}

func TestQuickModeSelectsChangedTestFiles(t *testing.T) {
	t.Chdir("../..")
	got := quickTests([]string{"README.md", pythonTests + "write/test_write_rows.py", pythonTests + "write/test_deleted.py"}, nil)
	if len(got) != len(coreTests)+1 || !slices.Contains(got, "write/test_write_rows.py") {
		t.Errorf("got %v, want the core's tests and the changed one", got)
	}
	for _, pattern := range append(got, loaderTestPattern, imageTestPattern) {
		if _, err := commandOutput("bash", "-c", "ls "+pythonTests+pattern); err != nil {
			t.Error(err)
		}
	}
}

func TestQuickModeRunsTestsForChangedPackages(t *testing.T) {
	t.Chdir("../..")
	modules, _ := filepath.Glob("python/shardfeed/*/__init__.py")
	for _, module := range modules {
		folders := quickTestDirs([]string{module})
		if len(folders) == 0 {
			t.Errorf("--quick runs no tests for %s; add its package to testDirsByPackage", module)
		}
		for _, folder := range folders {
			if !slices.Contains(pythonTestDirs(), folder) {
				t.Errorf("testDirsByPackage maps %s to the folder %s, which has no tests", module, folder)
			}
		}
	}
	if got := quickTests(nil, []string{"stream"}); len(got) != len(coreTests)-1 {
		t.Errorf("got %v, want the core's tests without the one in the folder stream", got)
	}

	packages, err := listPackages()
	if err != nil {
		t.Fatal(err)
	}
	for file, want := range map[string]bool{"batch/scan_find.go": true, "loader/loader.go": false} {
		plain, _ := quickPackages(packages, []string{file})
		if got := slices.Contains(plain, "./pipeline/internal/structtest"); got != want {
			t.Errorf("a change to %s runs structtest: %v, want %v", file, got, want)
		}
	}
}

func TestNightlyListHasNoStaleEntries(t *testing.T) {
	t.Chdir("../../" + pythonTests)
	list, err := os.ReadFile("nightly.txt")
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(list)) {
		entry, _, _ := strings.Cut(line, "#")
		for word := range strings.FieldsSeq(entry) {
			file, test, _ := strings.Cut(word, "::")
			if path.Ext(file) != ".py" {
				continue
			}
			if text, err := os.ReadFile(file); err != nil {
				t.Errorf("nightly.txt: %v", err)
			} else if test != "" && !strings.Contains(string(text), "def "+test+"(") {
				t.Errorf("nightly.txt names %s, but %s has no such test", test, file)
			}
		}
	}
}

func TestCICoversAllPythonTestDirectories(t *testing.T) {
	t.Chdir("../..")
	folders := pythonTestDirs()
	err := filepath.WalkDir(pythonTests, func(file string, _ fs.DirEntry, err error) error {
		if isPythonTest(file) && !slices.Contains(folders, path.Dir(strings.TrimPrefix(file, pythonTests))) {
			t.Errorf("the gate doesn't run %s: move it into one of %v", file, folders)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}
