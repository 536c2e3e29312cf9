package main

import (
	"go/build"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// Every test in the repository must be run by at least one step of ".ci/run --nightly". This catches tests that are
// added in a new module or directory, or behind a new build tag.
func TestCIRunsEveryTest(t *testing.T) {
	t.Chdir("../..")
	files, err := takeSnapshot()
	if err != nil {
		t.Skip("it needs git:", err)
	}
	packages, err := listPackages()
	if err != nil {
		t.Fatal(err)
	}
	hasEveryTool := func(string) bool { return true }
	p := &plan{gate: &gate{}, nightlySteps: true, nightlyTests: true, hasTool: hasEveryTool, hasPython: true, packages: packages}
	for _, each := range parts {
		each.addSteps(p)
	}
	for _, test := range findUnselectedTests(t, files, p.steps) {
		t.Errorf("neither .ci/run nor .ci/run --nightly runs %s; move the test to a folder that a step runs, add a step in .ci/gate, or remove its skip", test)
	}
}

func TestFindUnselectedTests(t *testing.T) {
	const test = "package p\nfunc TestGPU(t *testing.T) {}\nfunc TestOther(t *testing.T) {}\n"
	newTestRepo(t, map[string]string{
		"go.mod":                        "module example",
		"a/a_test.go":                   test,
		"a/cuda_test.go":                "//go:build cuda\n\n" + test,
		"a/a_arm64_test.go":             test,
		".hidden/a_test.go":             test,
		"listed/go.mod":                 "module listed",
		"listed/a_test.go":              test,
		"unlisted/go.mod":               "module unlisted",
		"unlisted/a_test.go":            test,
		"python/tests/a/test_a.py":      "",
		"python/tests/a/test_off.py":    "@pytest.mark.skip\ndef test(): ...",
		"a/off_test.go":                 "package p\nfunc TestOff(t *testing.T) {\n\tt.Skip()\n}\n",
		"python/tests/a/b/test_deep.py": "",
		"python/tests/a/suffix_test.py": "",
		"python/tests/b/test_b.py":      "",
	})
	files, err := takeSnapshot()
	if err != nil {
		t.Fatal(err)
	}
	got := findUnselectedTests(t, files, []step{
		{command: "go test ./..."},
		{command: "go test -tags cuda -race -run GPU ./a"},
		{command: "go -C listed test ./..."},
		{command: "python -m pytest -q python/tests/a/test_*.py"},
		{command: "python -m pytest" + withoutNightlyTests + " python/tests/b/test_*.py"},
	})
	want := []string{
		".hidden/a_test.go TestGPU", ".hidden/a_test.go TestOther",
		"a/a_arm64_test.go TestGPU", "a/a_arm64_test.go TestOther",
		"a/cuda_test.go TestOther",
		"a/off_test.go (a test in it is always skipped)",
		"python/tests/a/b/test_deep.py", "python/tests/a/suffix_test.py",
		"python/tests/a/test_off.py (a test in it is always skipped)", "python/tests/b/test_b.py",
		"unlisted/a_test.go TestGPU", "unlisted/a_test.go TestOther",
	}
	if !slices.Equal(got, want) {
		t.Errorf("got %q\nwant %q", got, want)
	}
}

var (
	goTestFunction = regexp.MustCompile(`(?m)^func ((?:Test|Fuzz|Example)\w*)\(`)
	pytestFile     = regexp.MustCompile(`(^|/)(test_\w*|\w*_test)\.py$`)
	alwaysSkips    = regexp.MustCompile(`(?m)^\t(t\.Skip(f|Now)?)\(|^def test.*\n    pytest\.skip\(|^( *@|pytestmark = .*)pytest\.mark\.skip\b`)
	goTestCommand  = regexp.MustCompile(`\bgo (?:-C (\S+) )?test (.*)`)
)

// findUnselectedTests returns the Go test functions and Python test files that none of the CI steps run, and the
// files that skip a test unconditionally.
func findUnselectedTests(t *testing.T, files snapshot, steps []step) (tests []string) {
	var selections []goSelection
	var pythonFiles []string
	for _, s := range steps {
		if selection, ok := parseGoTestCommand(s.command); ok {
			selections = append(selections, selection)
		}
		if strings.Contains(s.command, "-m pytest") && !strings.Contains(s.command, withoutNightlyTests) {
			words := strings.Fields(s.command)
			listed, err := commandOutput("bash", "-c", "ls "+words[len(words)-1])
			if err != nil {
				t.Fatal(err)
			}
			pythonFiles = append(pythonFiles, strings.Fields(listed)...)
		}
	}
	for _, file := range files.paths(func(file string) bool { return !strings.Contains("/"+file, "/testdata/") }) {
		isPython := pytestFile.MatchString(file)
		if !isPython && !strings.HasSuffix(file, "_test.go") {
			continue
		}
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		if alwaysSkips.Match(text) {
			tests = append(tests, file+" (a test in it is always skipped)")
		}
		if isPython && !slices.Contains(pythonFiles, file) {
			tests = append(tests, file)
		}
		for _, match := range goTestFunction.FindAllStringSubmatch(string(text), -1) {
			selectsIt := func(s goSelection) bool { return s.selects(files, file, match[1]) }
			if !slices.ContainsFunc(selections, selectsIt) {
				tests = append(tests, file+" "+match[1])
			}
		}
	}
	return tests
}

// A goSelection describes the set of tests that a "go test" command runs.
type goSelection struct {
	module   string // directory that contains go.mod
	packages []string
	run      *regexp.Regexp // matches the names of top-level tests
	build    build.Context
}

func parseGoTestCommand(command string) (s goSelection, ok bool) {
	match := goTestCommand.FindStringSubmatch(command)
	if match == nil {
		return s, false
	}
	s = goSelection{module: path.Clean(match[1]), run: regexp.MustCompile(""), build: build.Default}
	s.build.GOOS, s.build.GOARCH = "linux", "amd64"
	if strings.Contains(command, "GOARCH=arm64") {
		s.build.GOARCH = "arm64"
	}
	if strings.Contains(command, "GOOS=windows") {
		s.build.GOOS = "windows"
	}
	words := strings.Fields(match[2])
	for i, word := range words {
		switch {
		case word == "-race":
			s.build.BuildTags = append(s.build.BuildTags, "race")
		case word == "-tags":
			s.build.BuildTags = append(s.build.BuildTags, strings.Split(words[i+1], ",")...)
		case word == "-run":
			topLevel, _, _ := strings.Cut(strings.Trim(words[i+1], "'"), "/")
			s.run = regexp.MustCompile(topLevel)
		case strings.HasPrefix(word, "./"):
			s.packages = append(s.packages, word)
		}
	}
	return s, true
}

// selects reports whether the "go test" command runs the named test function in file.
func (s goSelection) selects(files snapshot, file, test string) bool {
	dir := path.Dir(file)
	if findModuleRoot(files, dir) != s.module || !s.run.MatchString(test) {
		return false
	}
	hasPackage := slices.ContainsFunc(s.packages, func(pattern string) bool {
		root, isTree := strings.CutSuffix(pattern, "/...")
		root = path.Join(s.module, root)
		if dir == root {
			return true
		}
		isBelow := root == "." || strings.HasPrefix(dir, root+"/")
		isHidden := strings.Contains("/"+dir, "/.") || strings.Contains("/"+dir, "/_")
		return isTree && isBelow && !isHidden
	})
	if !hasPackage {
		return false
	}
	isCompiled, _ := s.build.MatchFile(dir, path.Base(file))
	return isCompiled
}

// findModuleRoot returns the nearest directory at or above dir that contains a go.mod file.
func findModuleRoot(files snapshot, dir string) string {
	for ; dir != "."; dir = path.Dir(dir) {
		if _, ok := files[path.Join(dir, "go.mod")]; ok {
			break
		}
	}
	return dir
}
