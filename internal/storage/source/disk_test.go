package source_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/storage/source"
	"github.com/shardfeed/shardfeed/internal/storage/source/sourcetest"
	"github.com/shardfeed/shardfeed/internal/testsupport/needs"
)

func TestDiskBackendConformance(t *testing.T) {
	root := filepath.ToSlash(t.TempDir()) + "/"
	sourcetest.TestBackend(t, root, true, func(name string, content []byte) {
		file := filepath.Join(root, name)
		if err := os.MkdirAll(filepath.Dir(file), 0o777); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(file, content, 0o666); err != nil {
			t.Fatal(err)
		}
	})
}

func TestListFollowsSymlinks(t *testing.T) {
	needs.Unix(t, "asterisks in file names")
	dir := t.TempDir()
	t.Chdir(dir)
	for _, err := range []error{
		os.MkdirAll("data/class", 0o777), os.WriteFile("{0}*.jpg", []byte("x"), 0o666),
		os.Symlink("../../{0}*.jpg", "data/class/0.jpg"), os.Symlink("..", "data/class/loop"), os.Symlink("class", "data/other"),
	} {
		if err != nil {
			t.Fatal(err)
		}
	}
	for path, want := range map[string][2]string{ // expected File.Name and File.Below values
		"data":     {"data/class/0.jpg data/other/0.jpg", "class/0.jpg other/0.jpg"},
		".":        {"data/class/0.jpg data/other/0.jpg {0}*.jpg", "data/class/0.jpg data/other/0.jpg {0}*.jpg"},
		"./data/*": {"data/class/0.jpg data/other/0.jpg", "0.jpg 0.jpg"},
		"{0}*.jpg": {"{0}*.jpg", "{0}*.jpg"},
		"*.jpg":    {"{0}*.jpg", "{0}*.jpg"},
	} {
		files, err := source.List(t.Context(), path)
		var got, below []string
		for _, f := range files {
			got, below = append(got, f.Name), append(below, f.Below())
		}
		if err != nil || strings.Join(got, " ") != want[0] || strings.Join(below, " ") != want[1] {
			t.Errorf("%s: %q, %q, want %q, %v", path, got, below, want, err)
		}
	}
	if err := os.Symlink("gone", "data/dangling"); err != nil {
		t.Fatal(err)
	}
	if files, err := source.List(t.Context(), "data"); err == nil || !strings.Contains(err.Error(), "data/dangling") {
		t.Errorf("a dangling link: %v, %v", files, err)
	}
	if _, err := source.List(t.Context(), "/dev/null"); err == nil {
		t.Error("no error for a device")
	}
}
