package compat

// This file checks the Go programs that the last release showed its users: examples/, adapters/, and the Examples of
// its public packages. They include the Go code of its README and manual, since internal/lint requires each snippet
// there to be an excerpt of a compiled file. They are stored as a fixture, because a clone may have no history.

import (
	"archive/zip"
	"bytes"
	"fmt"
	"go/ast"
	"go/build"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"io/fs"
	"maps"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/shardfeed/shardfeed/internal/testsupport/long"
	"github.com/shardfeed/shardfeed/internal/testsupport/needs"
)

func TestExamplesOfLastReleaseCompile(t *testing.T) {
	needsCompiler(t)
	forReleases(t, releases[len(releases)-1:], func(t *testing.T, r release) {
		if r.isRecording() {
			writeExamples(t, r.path("examples.zip"))
		}
		archive, err := zip.OpenReader(r.path("examples.zip"))
		check(t, err)
		defer archive.Close()
		for _, err := range compileErrors(t, archive) {
			t.Errorf("a documented program of %s no longer compiles: %v", r.commit, err)
		}
	})
}

func TestCompileErrorsReportsBrokenPrograms(t *testing.T) {
	needsCompiler(t)
	const header = `package main; import ("example.com/other"; "` + module + `sampler"); var _ = other.F(sampler.Shuffled(1))`
	programs := map[string]string{
		"valid":     `var _ = sampler.Distributed{World: 2}`,
		"helper":    `var _ = sampler.Shuffled(helper())`,
		"name":      `var _ = sampler.Missing`,
		"method":    `var _ = sampler.Shuffled(helper()).Missing()`,
		"field":     `var _ = other.F(sampler.Distributed{Missing: 2})`,
		"signature": `var _ = sampler.Shuffled("1")`,
	}
	files := fstest.MapFS{"package/main.go": {Data: []byte(`package main; import _ "` + module + `missing"`)}}
	for name, code := range programs {
		files[name+"/main.go"] = &fstest.MapFile{Data: []byte(header + "\n" + code)}
	}
	var broken []string
	for _, err := range compileErrors(t, files) {
		dir, _, _ := strings.Cut(err.Error(), "/")
		broken = append(broken, dir)
	}
	if want := []string{"field", "method", "name", "package", "signature"}; !slices.Equal(broken, want) {
		t.Errorf("the errors are in %q, want %q", broken, want)
	}
}

func needsCompiler(t *testing.T) {
	long.Test(t)
	if testing.Short() {
		t.Skip("it compiles packages")
	}
	needs.Program(t, "go")
}

// compileErrors type-checks the Go files in programs against today's packages, and returns the errors.
//
// Some programs import modules that shardfeed doesn't require, such as GoMLX. The type checker accepts any use of those.
func compileErrors(t *testing.T, programs fs.FS) (errs []error) {
	target := build.Default
	target.JoinPath = path.Join
	target.OpenFile = func(name string) (io.ReadCloser, error) { return programs.Open(name) }
	positions := token.NewFileSet()
	packages, imports := map[string][]*ast.File{}, map[string]bool{}
	check(t, fs.WalkDir(programs, ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		if isBuilt, err := target.MatchFile(path.Split(name)); !isBuilt { // it needs a build tag, such as mpi
			return err
		}
		text, err := fs.ReadFile(programs, name)
		check(t, err)
		file, err := parser.ParseFile(positions, name, text, parser.SkipObjectResolution)
		check(t, err)
		packages[path.Dir(name)] = append(packages[path.Dir(name)], file)
		for _, spec := range file.Imports {
			imports[strings.Trim(spec.Path.Value, `"`)] = true
		}
		return nil
	}))
	if len(packages) == 0 {
		t.Fatal("there are no programs to check")
	}
	maps.DeleteFunc(imports, func(path string, _ bool) bool { return !isAvailable(path) })
	config := types.Config{Importer: newImporter(t, positions, slices.Sorted(maps.Keys(imports))...), Error: func(err error) {
		if !isAboutOtherCode(err) {
			errs = append(errs, err)
		}
	}}
	for _, dir := range slices.Sorted(maps.Keys(packages)) {
		_, _ = config.Check(dir, positions, packages[dir], nil) // config.Error has already received every error
	}
	return errs
}

var (
	failedImport  = regexp.MustCompile(`could not import (\S+)`)
	undefinedName = regexp.MustCompile(`: undefined: \w+$`)
)

// isAboutOtherCode reports whether err only says that code is missing that is not part of shardfeed's API: another
// module, or a name without a package, such as a helper that an Example shares with the tests.
func isAboutOtherCode(err error) bool {
	if match := failedImport.FindStringSubmatch(err.Error()); match != nil {
		return !isAvailable(match[1])
	}
	return undefinedName.MatchString(err.Error())
}

// isAvailable reports whether the import path must resolve: it belongs to shardfeed, to the standard library, or to
// Arrow, whose types package records exposes.
func isAvailable(path string) bool {
	host, _, _ := strings.Cut(path, "/")
	return !strings.Contains(host, ".") || strings.HasPrefix(path, module) || strings.HasPrefix(path, "github.com/apache/arrow/")
}

// newImporter compiles the packages that match patterns, and returns an importer for them.
func newImporter(t *testing.T, positions *token.FileSet, patterns ...string) types.Importer {
	list := []string{"list", "-e", "-export", "-buildvcs=false", "-f", "{{.ImportPath}} {{.Export}}"}
	exportFiles := map[string]string{}
	for line := range strings.Lines(runProgram(t, "go", append(list, patterns...)...)) {
		path, file, _ := strings.Cut(strings.TrimSpace(line), " ")
		exportFiles[path] = file
	}
	return importer.ForCompiler(positions, "gc", func(path string) (io.ReadCloser, error) {
		if exportFiles[path] == "" {
			return nil, fmt.Errorf("%s does not exist, or does not compile", path)
		}
		return os.Open(exportFiles[path])
	})
}

// isPublic reports whether other modules can import the package with the given path.
func isPublic(path string) bool { return !slices.Contains(strings.Split(path, "/"), "internal") }

// isExample reports whether the named Go file is a program for users, or contains Examples that another module can compile.
func isExample(name, text string) bool {
	if strings.HasPrefix(name, "examples/") || strings.HasPrefix(name, "adapters/") {
		return !strings.HasSuffix(name, "_test.go")
	}
	return externalExample.MatchString(text) && !strings.Contains(text, "\nfunc Test")
}

var externalExample = regexp.MustCompile(`(?ms)^package \w+_test$.*^func Example`)

// writeExamples writes a zip archive with the examples of this source tree.
func writeExamples(t *testing.T, file string) {
	var data bytes.Buffer
	archive := zip.NewWriter(&data)
	check(t, fs.WalkDir(os.DirFS(root), ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil || name == "." {
			return err
		}
		if entry.IsDir() && (entry.Name()[0] == '.' || entry.Name() == "testdata" || !isPublic(name)) {
			return fs.SkipDir
		}
		if path.Ext(name) != ".go" || !isExample(name, readText(t, root+name)) {
			return nil
		}
		w, err := archive.Create(name)
		check(t, err)
		_, err = io.WriteString(w, readText(t, root+name))
		return err
	}))
	check(t, archive.Close())
	check(t, os.WriteFile(file, data.Bytes(), 0o666))
}
