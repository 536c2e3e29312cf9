package lint

import (
	"archive/zip"
	"bytes"
	"errors"
	"io/fs"
	"os/exec"
	"path"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/testsupport/long"
	"github.com/shardfeed/shardfeed/internal/testsupport/needs"
)

// maxDownloadBytes limits the size of a release's zip file, which everyone who imports a package must download.
const maxDownloadBytes = 9_000_000

func TestModuleDownloadIsSmall(t *testing.T) {
	long.Test(t)
	var archive bytes.Buffer
	w := zip.NewWriter(&archive)
	for _, name := range moduleFiles(t) {
		content, err := fs.ReadFile(repository, name)
		if errors.Is(err, fs.ErrNotExist) {
			continue // the file was deleted, but the deletion is not staged yet
		}
		if err != nil {
			t.Fatal(err)
		}
		// The names count toward the size. In a module's zip file, they begin with the module's path and version.
		entry, err := w.Create(path.Clean(module) + "@v0.10.0/" + name)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := entry.Write(content); err != nil {
			t.Fatal(err)
		}
	}
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	t.Logf("the module's zip file has %d bytes", archive.Len())
	if archive.Len() > maxDownloadBytes {
		t.Errorf("the module's zip file exceeds %d bytes <- shrink the new test data, or exclude a directory that importers "+
			"don't need, as internal/compat/testdata/go.mod does", maxDownloadBytes)
	}
}

// moduleFiles returns the files that go get downloads: those that Git tracks, except in directories that have their
// own go.mod.
func moduleFiles(t *testing.T) []string {
	t.Helper()
	if _, err := fs.Stat(repository, ".git"); errors.Is(err, fs.ErrNotExist) {
		t.Skip("only a clone can distinguish the module's files from those that builds and tests have left behind")
	}
	needs.Program(t, "git")
	// Git refuses to discover a repository that another user owns, but accepts one that is named explicitly.
	out, err := exec.CommandContext(t.Context(), "git", "-C", "../..", "--git-dir=.git", "ls-files", "-z").Output()
	if err != nil {
		t.Fatalf("git ls-files: %v", err)
	}
	tracked := strings.Split(strings.TrimSuffix(string(out), "\x00"), "\x00")
	files := slices.Clone(tracked)
	for _, name := range tracked {
		if dir, base := path.Split(name); base == "go.mod" && dir != "" {
			files = slices.DeleteFunc(files, func(file string) bool { return strings.HasPrefix(file, dir) })
		}
	}
	return files
}
