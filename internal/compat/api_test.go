package compat

import (
	"archive/zip"
	"bytes"
	"fmt"
	"go/ast"
	"go/build"
	"go/parser"
	"go/token"
	"go/types"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"golang.org/x/exp/apidiff"
	"golang.org/x/tools/go/gcexportdata"

	"github.com/shardfeed/shardfeed/internal/testsupport/long"
	"github.com/shardfeed/shardfeed/internal/testsupport/needs"
)

const (
	module = "github.com/shardfeed/shardfeed/"
	root   = "../../"
)

// The exported API is backward compatible with every release that recorded it, both with and without the cuda and mpi build tags.
func TestAPIIsBackwardCompatible(t *testing.T) {
	needs.Program(t, "go")
	long.Test(t)
	standard := newImporter(nil)
	forReleases(t, apiBaselines, func(t *testing.T, r release) {
		for name, tags := range map[string][]string{"default": nil, "tagged": {"cuda", "mpi"}} {
			t.Run(name, func(t *testing.T) {
				source := newImporter(standard, tags...)
				file := r.path("api-" + name + ".zip")
				folders := publicPackageDirs(t, source.context)
				if r.isRecording() {
					writeAPI(t, file, source, folders)
				}
				compareAPI(t, readAPI(t, file), source)
			})
		}
	})
}

func compareAPI(t *testing.T, before []*types.Package, source *importer) {
	var now []*types.Package
	for _, old := range before {
		current, err := source.Import(old.Path())
		check(t, err)
		now = append(now, current)
	}
	renameAliasedTypes(before, before)
	renameAliasedTypes(now, before)
	for i, old := range before {
		for _, change := range apidiff.Changes(old, now[i]).Changes {
			if !change.Compatible {
				t.Errorf("%s: %s", old.Path(), change.Message)
			}
		}
	}
}

// writeAPI writes a zip archive that contains the export data of the packages in folders.
func writeAPI(t *testing.T, file string, source *importer, folders []string) {
	var data bytes.Buffer
	archive := zip.NewWriter(&data)
	for _, folder := range folders {
		p, err := source.Import(module + folder)
		check(t, err)
		w, err := archive.Create(folder + ".export")
		check(t, err)
		check(t, gcexportdata.Write(w, token.NewFileSet(), p)) // an empty FileSet omits file names
	}
	check(t, archive.Close())
	check(t, os.WriteFile(file, data.Bytes(), 0o666))
}

func readAPI(t *testing.T, file string) (packages []*types.Package) {
	archive, err := zip.OpenReader(file)
	check(t, err)
	defer archive.Close()
	imported := map[string]*types.Package{}
	for _, f := range archive.File {
		data, err := fs.ReadFile(archive, f.Name)
		check(t, err)
		p, err := gcexportdata.Read(bytes.NewReader(data), token.NewFileSet(), imported, module+strings.TrimSuffix(f.Name, ".export"))
		check(t, err)
		packages = append(packages, p)
	}
	return packages
}

// renameAliasedTypes renames each type that is exported only through an alias, so that it takes the alias's name and
// package. Otherwise, apidiff would report a type that moved behind an alias as changed, and would not compare its
// fields and methods.
func renameAliasedTypes(packages, release []*types.Package) {
	public := map[string]bool{}
	for _, p := range release {
		for _, name := range p.Scope().Names() {
			public[p.Path()+"."+name] = token.IsExported(name)
		}
	}
	for _, p := range packages {
		for _, name := range p.Scope().Names() {
			alias, ok := p.Scope().Lookup(name).(*types.TypeName)
			if !ok || !alias.IsAlias() || !public[p.Path()+"."+name] {
				continue
			}
			named, ok := types.Unalias(alias.Type()).(*types.Named)
			if ok && strings.HasPrefix(named.String(), module) && named.TypeArgs() == nil && !public[named.String()] {
				*alias = *types.NewTypeName(token.NoPos, p, name, named)
				*named.Obj() = *alias
			}
		}
	}
}

// publicPackageDirs returns the directories of the packages that other modules can import.
func publicPackageDirs(t *testing.T, context build.Context) (folders []string) {
	check(t, fs.WalkDir(os.DirFS(root), ".", func(name string, d fs.DirEntry, err error) error {
		if err != nil || !d.IsDir() || name == "." {
			return err
		}
		if d.Name()[0] == '.' || d.Name() == "testdata" {
			return fs.SkipDir
		}
		// Main packages are read too, so that changing them invalidates the cached result of
		// TestCommandIsBackwardCompatible.
		if p, err := context.ImportDir(root+name, 0); err == nil && !p.IsCommand() && !strings.Contains("/"+name+"/", "/internal/") {
			folders = append(folders, name)
		}
		return nil
	}))
	return folders
}

// importer type-checks the declarations in this repository and the standard library from source, for Linux. It needs
// no C compiler, CUDA or MPI, because it leaves C types and types from other modules unresolved.
type importer struct {
	context  build.Context
	standard *importer // imports the standard library; if nil, this importer does so itself
	done     map[string]*types.Package
}

// All importers share the syntax trees. They cannot share types, because renameAliasedTypes modifies them.
var positions, parsed = token.NewFileSet(), map[string]*ast.File{}

// goRoot returns GOROOT. It runs the go command, because a test binary built with -trimpath does not contain that
// path.
var goRoot = sync.OnceValue(func() string {
	out, err := exec.Command("go", "env", "GOROOT").Output()
	if err != nil {
		panic(err)
	}
	return strings.TrimSpace(string(out))
})

func newImporter(standard *importer, tags ...string) *importer {
	c := build.Default
	c.GOROOT = goRoot()
	c.GOOS, c.GOARCH, c.BuildTags, c.CgoEnabled = "linux", "amd64", tags, tags != nil
	// Go 1.27 enables the experiment jsonv2, which turns json.RawMessage into an alias. That breaks no program, but
	// apidiff would report each use of the type as changed.
	c.ToolTags = slices.DeleteFunc(slices.Clone(c.ToolTags), func(tag string) bool { return tag == "goexperiment.jsonv2" })
	return &importer{c, standard, map[string]*types.Package{"unsafe": types.Unsafe}}
}

func (im *importer) Import(path string) (*types.Package, error) {
	if p := im.done[path]; p != nil {
		return p, nil
	}
	dir := filepath.Join(im.context.GOROOT, "src", path)
	if folder, ours := strings.CutPrefix(path, module); ours {
		dir = root + folder
	} else if im.standard != nil {
		return im.standard.Import(path)
	}
	found, err := im.context.ImportDir(dir, 0)
	if err != nil {
		return nil, fmt.Errorf("package %s: %w", path, err)
	}
	var files []*ast.File
	for _, name := range slices.Concat(found.GoFiles, found.CgoFiles) {
		name = filepath.Join(dir, name)
		if parsed[name] == nil {
			parsed[name], err = parser.ParseFile(positions, name, nil, parser.SkipObjectResolution)
			if err != nil {
				return nil, err
			}
		}
		files = append(files, parsed[name])
	}
	config := types.Config{Importer: im, IgnoreFuncBodies: true, FakeImportC: true, Error: func(error) {}}
	im.done[path], _ = config.Check(path, positions, files, nil) // the compiler reports real errors
	return im.done[path], nil
}
