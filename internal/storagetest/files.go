package storagetest

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/shardfeed/shardfeed/internal/testsupport/needs"
)

// A Tree maps relative paths to contents.
type Tree map[string]string

// With returns a copy of files with more names, each followed by its contents.
func (files Tree) With(namesAndContents ...string) Tree {
	files = maps.Clone(files)
	for pair := range slices.Chunk(namesAndContents, 2) {
		files[pair[0]] = pair[1]
	}
	return files
}

// Renamed returns a copy of files with each name passed through rename. An empty result removes the file.
func (files Tree) Renamed(rename func(string) string) Tree {
	result := Tree{}
	for name, content := range files {
		result[rename(name)] = content
	}
	delete(result, "")
	return result
}

// Photos returns two distinct photos in each of dirs.
func Photos(dirs ...string) Tree {
	files := Tree{}
	for _, dir := range dirs {
		files[dir+"/0.jpg"], files[dir+"/1.jpg"] = FakeJPEG(dir+"0"), FakeJPEG(dir+"1")
	}
	return files
}

// InDirectory writes files to a new temporary directory, and returns its path.
func InDirectory(t *testing.T, files Tree) string { return WriteFiles(t, t.TempDir(), files) }

// WriteFiles writes files, a map from relative path to content, under dir. It returns dir.
func WriteFiles(t *testing.T, dir string, files map[string]string) string {
	t.Helper()
	for name, text := range files {
		name = filepath.Join(dir, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(name), 0o777), os.WriteFile(name, []byte(text), 0o666)); err != nil {
			t.Fatal(err)
		}
	}
	return filepath.ToSlash(dir)
}

// WriteUserFiles creates the named files under dir, to simulate files that belong to the user. At the end of the
// test, it checks that they are unchanged.
func WriteUserFiles(t *testing.T, dir string, names ...string) {
	t.Helper()
	const text = `{"source": "mine", "parts": [{"dir": "a"}]}`
	for _, name := range names {
		name, old := filepath.Join(dir, name), time.Unix(1e9, 0)
		err := errors.Join(os.MkdirAll(filepath.Dir(name), 0o777), os.WriteFile(name, []byte(text), 0o666), os.Chtimes(filepath.Dir(name), old, old))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() {
			if got, err := os.ReadFile(name); string(got) != text {
				t.Errorf("the user's %s has %.40q: %v", name, got, err)
			}
		})
	}
}

// MustGlob joins the elements of pattern into a path, and returns the names of the matching files.
func MustGlob(t *testing.T, pattern ...string) []string {
	t.Helper()
	names, err := filepath.Glob(filepath.Join(pattern...))
	if err != nil {
		t.Fatal(err)
	}
	for i, name := range names {
		names[i] = filepath.ToSlash(name)
	}
	return names
}

// WriteMediaFiles writes files to a new temporary directory, and returns its path. Empty content is replaced by
// FakeJPEG(name).
func WriteMediaFiles(t *testing.T, files map[string]string) (dir string) {
	t.Helper()
	dir, old := t.TempDir(), time.Now().Add(-time.Hour) // so that any later write changes the modification time
	for name, content := range files {
		if content == "" {
			content = FakeJPEG(name)
		}
		name = filepath.Join(dir, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(name), 0o777), os.WriteFile(name, []byte(content), 0o666), os.Chtimes(name, old, old)); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

// WriteTextFiles writes each text to a numbered file with the extension ext in a new temporary directory, and returns
// the directory.
func WriteTextFiles(t *testing.T, ext string, texts ...string) string {
	dir := t.TempDir()
	for i, text := range texts {
		if err := os.WriteFile(filepath.Join(dir, fmt.Sprintf("%03d%s", i, ext)), []byte(text), 0o666); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

// CopyToTempDir copies the files under dir to a new temporary directory, and returns its path.
func CopyToTempDir(t *testing.T, dir string) string {
	t.Helper()
	to := t.TempDir()
	if err := os.CopyFS(to, os.DirFS(dir)); err != nil {
		t.Fatal(err)
	}
	return to
}

// CopyFile copies the content of a file.
func CopyFile(from, to string) error {
	b, err := os.ReadFile(from)
	if err != nil {
		return err
	}
	return os.WriteFile(to, b, 0o666)
}

// ListDir returns the names of the entries in dir.
func ListDir(t *testing.T, dir string) (names []string) {
	t.Helper()
	entries, err := os.ReadDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	for _, e := range entries {
		names = append(names, e.Name())
	}
	return names
}

// ReplaceInFile replaces old with new in the named file. It fails the test unless old occurs exactly once.
func ReplaceInFile(t *testing.T, name string, old, new []byte) {
	t.Helper()
	content, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	if bytes.Count(content, old) != 1 {
		t.Fatalf("% x is in %s %d times", old, name, bytes.Count(content, old))
	}
	if err := os.WriteFile(name, bytes.Replace(content, old, new, 1), 0o666); err != nil {
		t.Fatal(err)
	}
}

// OpenFilesUnder lists this process's file descriptors and memory mappings that refer to files under dir.
func OpenFilesUnder(t *testing.T, dir string) (descriptions []string) {
	t.Helper()
	needs.Linux(t, "/proc")
	fds, err := os.ReadDir("/proc/self/fd")
	if err != nil {
		t.Fatal(err)
	}
	for _, fd := range fds {
		if name, err := os.Readlink("/proc/self/fd/" + fd.Name()); err == nil && strings.HasPrefix(name, dir) {
			descriptions = append(descriptions, "descriptor of "+name)
		}
	}
	maps, err := os.ReadFile("/proc/self/maps")
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(maps)) {
		if strings.Contains(line, dir) {
			descriptions = append(descriptions, "mapping "+line)
		}
	}
	return descriptions
}

// NoSuchFile is the system's message for a missing file.
var NoSuchFile = syscall.ENOENT.Error()
