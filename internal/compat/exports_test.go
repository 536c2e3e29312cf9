package compat

import (
	"archive/zip"
	"bytes"
	"go/token"
	"go/types"
	"io/fs"
	"os"
	"strings"
	"testing"

	"golang.org/x/tools/go/gcexportdata"
)

// requiredReleases lists the releases that a nested module requires. Their fixtures include the declarations of their
// public packages, against which modules_test.go checks those modules. Today's packages may differ from them.
var requiredReleases = []release{third, fifth}

func TestRequiredReleasesHaveExports(t *testing.T) {
	forReleases(t, requiredReleases, func(t *testing.T, r release) {
		if r.isRecording() {
			writeExports(t, r)
		}
		if len(readExports(t, r)) == 0 {
			t.Error("exports.zip has no packages")
		}
	})
}

// writeExports stores the export data of the public packages in the fixtures of r.
func writeExports(t *testing.T, r release) {
	var data bytes.Buffer
	archive := zip.NewWriter(&data)
	compiled := newImporter(t, token.NewFileSet(), module+"...")
	for _, path := range strings.Fields(runProgram(t, "go", "list", "-f", `{{if ne .Name "main"}}{{.ImportPath}}{{end}}`, module+"...")) {
		if !isPublic(path) || !strings.HasPrefix(path, module) {
			continue
		}
		p, err := compiled.Import(path)
		check(t, err)
		w, err := archive.Create(strings.TrimPrefix(path, module) + ".export")
		check(t, err)
		check(t, gcexportdata.Write(w, token.NewFileSet(), p)) // an empty FileSet omits file names
	}
	check(t, archive.Close())
	check(t, os.WriteFile(r.path("exports.zip"), data.Bytes(), 0o666))
}

func readExports(t *testing.T, r release) (packages []*types.Package) {
	archive, err := zip.OpenReader(r.path("exports.zip"))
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
