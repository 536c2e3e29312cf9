//go:build unix

package cachedir

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/shardfeed/shardfeed/internal/files/disk"
)

func TestFallbackCacheDirIsPrivate(t *testing.T) {
	t.Setenv("TMPDIR", t.TempDir())
	t.Setenv("SHARDFEED_CACHE", "")
	onNetwork = func(string) bool { return true }
	defer func() { onNetwork = disk.Shared }()
	for _, state := range []string{"new", "open to all"} {
		root, err := Root("")
		if err != nil || root != fallbackRoot() {
			t.Fatalf("%s: Root = %q, %v; want %q, nil", state, root, err, fallbackRoot())
		}
		if info, err := os.Stat(root); err != nil || info.Mode().Perm() != 0o700 {
			t.Errorf("%s: Stat = %v, %v; want mode 0700", state, info, err)
		}
		if err := os.Chmod(root, 0o777); err != nil {
			t.Fatal(err)
		}
	}
	if err := makePrivate(fallbackRoot(), os.Getuid()+1); err == nil || !strings.Contains(err.Error(), "owned by a different user") {
		t.Errorf("the directory of another user: %v", err)
	}
	if err := errors.Join(os.RemoveAll(fallbackRoot()), os.Symlink(t.TempDir(), fallbackRoot())); err != nil {
		t.Fatal(err)
	}
	if _, err := Root(""); err == nil || !strings.Contains(err.Error(), "symbolic link, not a directory; set SHARDFEED_CACHE") {
		t.Errorf("got %v, want an error about the symbolic link", err)
	}
}

func TestOnlyNewlyCreatedCacheRootIsMadePrivate(t *testing.T) {
	defer syscall.Umask(syscall.Umask(0o002))
	shared := filepath.Join(t.TempDir(), "team")
	if err := os.Mkdir(shared, 0o777); err != nil {
		t.Fatal(err)
	}
	fresh := filepath.Join(t.TempDir(), "scratch", "cache")
	for _, root := range []string{shared, fresh} {
		if err := createEntry(filepath.Join(root, "entry")); err != nil {
			t.Fatal(err)
		}
	}
	for dir, want := range map[string]fs.FileMode{
		fresh: 0o700, filepath.Dir(fresh): 0o775, shared: 0o775, filepath.Join(shared, "entry"): 0o775,
	} {
		if info, err := os.Stat(dir); err != nil || info.Mode().Perm() != want {
			t.Errorf("%s: %v, want %v: %v", dir, info.Mode(), want, err)
		}
	}
	if err := unwritableError(fresh, fs.ErrPermission); !strings.Contains(err.Error(), "ask the cache's owner") {
		t.Errorf("the error for another user: %v", err)
	}
}
