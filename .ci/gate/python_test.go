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

// pythonTestFile returns a test that adds a name to the trace, and then runs a statement.
func pythonTestFile(name, statement string) string {
	return "import os, pytest\ndef test():\n    print('" + name + "', file=open(os.environ['TRACE'], 'a'))\n    " + statement + "\n"
}

func TestPytestRunsOnlyFilesThatAreNotGreen(t *testing.T) {
	python := quote(cmp.Or(os.Getenv("SHARDFEED_PYTHON"), "python3"))
	if !succeeds(python + " -c 'import pytest'") {
		t.Skip("SHARDFEED_PYTHON may name a Python that has pytest")
	}
	c := newClone(t, map[string]string{
		"python/tests/one/test_a.py":         pythonTestFile("a", "pytest.skip('no tool')"),
		"python/tests/two/test_c_b.py":       pythonTestFile("b", "assert False"),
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
		return c.check(passed, trace, steps...)
	}
	c.contains(check(false, "a b"), "in python/tests/two/test_c.py, python/tests/two/test_c_b.py,", "1 failed, 1 error in ")

	c.write("python/tests/two/test_c_b.py", pythonTestFile("b", "pass"))
	c.write("python/tests/two/test_c.py", pythonTestFile("c", "pass"))
	c.contains(check(true, "b c"), "one: skipped", "three: skipped", "2 passed in ", "no tool", "could not import 'missing'")
	check(true, "")

	for _, statement := range []string{"os._exit(0)", "pytest.exit('early', 0)", "raise KeyboardInterrupt"} {
		c.write("python/tests/one/test_a.py", pythonTestFile("a", statement))
		check(false, "a")
	}
	c.write("python/tests/one/test_a.py", pythonTestFile("a", "pass"))
	c.write("python/shardfeed/new.py", "")
	check(true, "a b c")
}

func TestInputsOfPythonTests(t *testing.T) {
	for file, want := range map[string]bool{
		"python/tests/write/test_write_rows.py":        true,
		"python/tests/test_loader.py":                  true,
		"python/tests/support/stores.py":               true,
		"python/tests/manual/test_guides.py":           false,
		"python/tests/frameworks/programs/on_guide.py": true,
		"examples/python/plain.py":                     true,
		"loader/loader.go":                             true,
		"loader/loader_test.go":                        false,
		"shards/testdata/README.md":                    true,
		"docs/guide.md":                                true,
	} {
		if pythonInputs("write")(file) != want {
			t.Errorf("%s as an input of the folder write: want %v", file, want)
		}
	}
}

func TestTestsOfAChange(t *testing.T) {
	t.Chdir("../..")
	got := quickTests([]string{"README.md", pythonTests + "write/test_write_rows.py", pythonTests + "write/test_deleted.py"})
	if len(got) != len(coreTests)+1 || !slices.Contains(got, "write/test_write_rows.py") {
		t.Errorf("got %v, want the core's tests and the changed one", got)
	}
	for _, pattern := range append(got, ofLoader, ofImages) {
		if _, err := output("bash", "-c", "ls "+pythonTests+pattern); err != nil {
			t.Error(err)
		}
	}
}

func TestEveryTestIsInAFolderThatRuns(t *testing.T) {
	t.Chdir("../..")
	folders := pythonFolders()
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
