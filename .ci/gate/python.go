package main

import (
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

const (
	pythonPackage = "python/shardfeed/"
	pythonTests   = "python/tests/"
)

// pythonSources has the modules of the Python package and of its tests, by their paths.
type pythonSources map[string]*pythonModule

type pythonModule struct {
	imported     map[string]bool // the words of its import statements
	named        map[string]bool // these, and the words that may name a module in other ways
	uses         []string        // the modules in the folder of tests that it names
	mentionsPage bool
}

var (
	importStatement = regexp.MustCompile(`(?m)\bfrom [\w.]+ import (?:\([^)]*\)|.*)|^\s*import .*`)
	moduleName      = regexp.MustCompile(`\w+\.py\b|"[\w.]+"|\btest_\w+|\bshardfeed\.[\w.]+`)
	word            = regexp.MustCompile(`\w+`)
)

func readPythonSources(root fs.FS) (pythonSources, error) {
	sources := pythonSources{}
	err := fs.WalkDir(root, "python", func(file string, _ fs.DirEntry, err error) error {
		wanted := strings.HasPrefix(file, pythonPackage) || strings.HasPrefix(file, pythonTests)
		if err != nil || !wanted || filepath.Ext(file) != ".py" {
			return err
		}
		text, err := fs.ReadFile(root, file)
		if os.IsNotExist(err) { // an editor's lock
			return nil
		}
		m := &pythonModule{
			imported: wordsOf(importStatement, string(text)),
			named:    wordsOf(moduleName, strings.ReplaceAll(string(text), "def test_", "")),
		}
		maps.Copy(m.named, m.imported)
		m.mentionsPage = strings.Contains(string(text), ".md") || strings.Contains(string(text), "docs")
		sources[file] = m
		return err
	})
	for user, m := range sources {
		for file := range sources {
			if strings.HasPrefix(user, pythonTests) && strings.HasPrefix(file, pythonTests) && sources.uses(user, file) {
				m.uses = append(m.uses, file)
			}
		}
	}
	return sources, err
}

// uses reports whether one module in the folder of tests uses another directly.
func (s pythonSources) uses(user, file string) bool {
	switch {
	case !isPythonTest(file): // test_gpu.py also uses all helpers in gpu/
		return s[user].named[nameOf(file)] || nameOf(user) == "test_"+path.Base(path.Dir(file))
	case isPythonTest(user):
		return s[user].named[nameOf(file)]
	}
	return s[user].imported[nameOf(file)] // a helper's comments name the tests that use it
}

// wordsOf returns the words in all matches of a pattern.
func wordsOf(pattern *regexp.Regexp, text string) map[string]bool {
	words := map[string]bool{}
	for _, w := range word.FindAllString(strings.Join(pattern.FindAllString(text, -1), " "), -1) {
		words[w] = true
	}
	return words
}

func isPythonTest(file string) bool {
	return strings.HasPrefix(file, pythonTests) && strings.HasPrefix(path.Base(file), "test_") && path.Ext(file) == ".py"
}

func isPage(file string) bool {
	return path.Ext(file) == ".md" && !strings.Contains(file, "testdata/")
}

// nameOf returns the name under which a file is imported.
func nameOf(file string) string {
	if path.Base(file) == "__init__.py" {
		return path.Base(path.Dir(file))
	}
	return strings.TrimSuffix(path.Base(file), ".py")
}

// tests returns the test files in order.
func (s pythonSources) tests() []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(s)), func(file string) bool { return !isPythonTest(file) })
}

// usedBy returns a module of the tests, and those that it uses, directly or through others.
func (s pythonSources) usedBy(module string) map[string]bool {
	used := map[string]bool{}
	var visit func(string)
	visit = func(file string) {
		if !used[file] {
			used[file] = true
			for _, other := range s[file].uses {
				visit(other)
			}
		}
	}
	visit(module)
	return used
}

// inputs selects the files that a test file may read. That is all of them, except Go's tests, Python's tests
// that neither it nor any helper uses, and the manual if none of its modules mentions a page.
func (s pythonSources) inputs(test string) filter {
	used := s.usedBy(test)
	readsPages := false
	for file := range used {
		readsPages = readsPages || s[file].mentionsPage
	}
	for helper := range s {
		if strings.HasPrefix(helper, pythonTests) && !isPythonTest(helper) {
			maps.Copy(used, s.usedBy(helper))
		}
	}
	return func(file string) bool {
		switch {
		case isPythonTest(file):
			return used[file]
		case isPage(file):
			return readsPages
		}
		return !strings.HasSuffix(file, "_test.go")
	}
}

// testsOf returns the test files that are nearest to a changed file.
func (s pythonSources) testsOf(changed string) []string {
	if strings.HasPrefix(changed, pythonPackage) {
		return s.testsOfModule(changed)
	}
	return slices.DeleteFunc(s.tests(), func(test string) bool { return !s.usedBy(test)[changed] })
}

// testsOfModule returns the tests that import a module of the package, and those that are named like the module or
// its package: test_write_rows.py is a test of _writing. If no test is named like the package, as for a shared
// base, the tests of the modules that import it count too, and so on.
func (s pythonSources) testsOfModule(changed string) []string {
	tests := s.tests()
	found := map[string]bool{}
	seen := map[string]bool{changed: true, pythonPackage + "__init__.py": true} // which all tests import
	hasOwnTests := false
	for modules := []string{changed}; len(modules) > 0 && !hasOwnTests; {
		var importers []string
		for _, file := range modules {
			pkg, _, _ := strings.Cut(strings.TrimPrefix(file, pythonPackage), "/")
			for _, test := range tests {
				isOwn := namedLike(test, nameOf(pkg))
				hasOwnTests = hasOwnTests || isOwn
				found[test] = found[test] || isOwn || namedLike(test, nameOf(changed)) || refersTo(s[test].named, test, file)
			}
			for other, m := range s {
				if !seen[other] && strings.HasPrefix(other, pythonPackage) && refersTo(m.imported, other, file) {
					seen[other] = true
					importers = append(importers, other)
				}
			}
		}
		modules = importers
	}
	return slices.DeleteFunc(tests, func(test string) bool { return !found[test] })
}

// refersTo reports whether some words of the file user name a module of the package.
func refersTo(words map[string]bool, user, file string) bool {
	if !words[nameOf(file)] {
		return false
	}
	parent := path.Dir(file)
	return parent == path.Dir(user) || parent+"/" == pythonPackage || words[path.Base(parent)]
}

// namedLike reports whether a word in the path of a test begins with the stem of a name.
func namedLike(test, name string) bool {
	stem := strings.Trim(name, "_")
	for _, ending := range []string{"ing", "es", "s"} {
		stem = strings.TrimSuffix(stem, ending)
	}
	words := "_" + strings.ReplaceAll(strings.TrimPrefix(test, pythonTests), "/", "_")
	return strings.Contains(words, "_"+stem)
}
