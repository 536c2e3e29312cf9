package main

import (
	"cmp"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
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
		"python/tests/test_a.py":       pythonTestFile("a", "pytest.skip('no tool')"),
		"python/tests/test_a_b.py":     pythonTestFile("b", "assert False"),
		"python/tests/deep/test_c.py":  "import missing",
		"python/tests/test_skipped.py": "import pytest\npytest.importorskip('missing')",
	})
	check := func(passed bool, trace string) string {
		t.Helper()
		sources, err := readPythonSources(os.DirFS("."))
		if err != nil {
			t.Fatal(err)
		}
		command := "PYTEST_DISABLE_PLUGIN_AUTOLOAD=1 " + python + " -B -m pytest -q -p no:cacheprovider"
		return c.check(passed, trace, pytestStep("python", command, sources.tests(), sources))
	}
	c.contains(check(false, "a b"), "in python/tests/deep/test_c.py, python/tests/test_a_b.py,", "1 failed, 2 skipped, 1 error in ")

	c.write("python/tests/test_a_b.py", pythonTestFile("b", "pass"))
	c.write("python/tests/deep/test_c.py", pythonTestFile("c", "pass"))
	c.contains(check(true, "b c"), "skipped 2 of 4 files", "2 passed in ", "no tool", "could not import 'missing'")
	check(true, "")

	for _, statement := range []string{"os._exit(0)", "pytest.exit('early', 0)", "raise KeyboardInterrupt"} {
		c.write("python/tests/test_a.py", pythonTestFile("a", statement))
		check(false, "a")
	}
	c.write("python/tests/test_a.py", pythonTestFile("a", "pass"))
	c.write("python/shardfeed/new.py", "")
	check(true, "a b c")
}

func sourcesOf(t *testing.T, texts map[string]string) pythonSources {
	files := fstest.MapFS{}
	for name, text := range texts {
		files["python/"+name] = &fstest.MapFile{Data: []byte(text)}
	}
	sources, err := readPythonSources(files)
	if err != nil {
		t.Fatal(err)
	}
	return sources
}

var smallProject = map[string]string{
	"shardfeed/_writing/__init__.py": "",
	"shardfeed/_writing/rows.py":     "from .._base import (\n    run,\n)",
	"shardfeed/_base/__init__.py":    "from .engine import run",
	"shardfeed/_base/engine.py":      "",
	"shardfeed/_deferred/tables.py":  "",
	"tests/test_write_rows.py":       "from test_other import make",
	"tests/test_other.py":            "import stores",
	"tests/test_guides.py":           `launch("on_guide.py")`,
	"tests/test_inside.py":           "from shardfeed._deferred import tables",
	"tests/deferred/test_chains.py":  "",
	"tests/test_gpu.py":              "",
	"tests/gpu/check_loader.py":      "",
	"tests/stores.py":                `"""test_guides.py doesn't use this."""`,
	"tests/frameworks/on_guide.py":   `read("guide.md")`,
}

func TestInputsOfPythonTests(t *testing.T) {
	sources := sourcesOf(t, smallProject)
	for _, c := range []struct {
		test, file string
		want       bool
	}{
		{"test_write_rows.py", "python/tests/test_write_rows.py", true},
		{"test_write_rows.py", "python/tests/test_other.py", true},
		{"test_write_rows.py", "python/tests/test_guides.py", false},
		{"test_other.py", "python/tests/test_write_rows.py", false},
		{"test_other.py", "python/tests/frameworks/on_guide.py", true},
		{"test_other.py", "examples/python/plain.py", true},
		{"test_other.py", "loader/loader.go", true},
		{"test_other.py", "loader/loader_test.go", false},
		{"test_other.py", "shards/testdata/README.md", true},
		{"test_other.py", "docs/guide.md", false},
		{"test_guides.py", "docs/guide.md", true},
	} {
		if sources.inputs(pythonTests+c.test)(c.file) != c.want {
			t.Errorf("%s as an input of %s: want %v", c.file, c.test, c.want)
		}
	}
}

func TestTestsOfAChange(t *testing.T) {
	sources := sourcesOf(t, smallProject)
	for changed, want := range map[string]string{
		"shardfeed/_writing/rows.py":    "test_write_rows.py",
		"shardfeed/_writing/deleted.py": "test_write_rows.py",
		"shardfeed/_base/engine.py":     "test_write_rows.py",
		"shardfeed/_deferred/tables.py": "deferred/test_chains.py test_inside.py",
		"tests/stores.py":               "test_other.py test_write_rows.py",
		"tests/frameworks/on_guide.py":  "test_guides.py",
		"tests/deferred/test_chains.py": "deferred/test_chains.py",
		"tests/gpu/check_loader.py":     "test_gpu.py",
		"README.md":                     "",
	} {
		if got := strings.ReplaceAll(strings.Join(sources.testsOf("python/"+changed), " "), pythonTests, ""); got != want {
			t.Errorf("%s: %q, want %q", changed, got, want)
		}
	}
}

func TestEveryModuleHasTests(t *testing.T) {
	sources, err := readPythonSources(os.DirFS("../.."))
	if err != nil {
		t.Fatal(err)
	}
	for file := range sources {
		if strings.HasPrefix(file, pythonPackage) && len(sources.testsOf(file)) == 0 {
			t.Errorf("--quick finds no tests for %s: import it in a test, or name a test like its package", file)
		}
	}
	for file, test := range map[string]string{
		"_deferred/tables.py":         "deferred/test_guarantees.py",
		"_writing/images.py":          "test_write_untouched.py",
		"_dataloader/image_arrays.py": "test_dataloader_small.py",
	} {
		if !slices.Contains(sources.testsOf(pythonPackage+file), pythonTests+test) {
			t.Errorf("--quick leaves out %s for %s", test, file)
		}
	}
	for _, test := range quickTests(sources, nil) {
		if _, ok := sources[test]; !ok {
			t.Errorf("%s is missing", test)
		}
	}
}
