package atomicdir

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
)

// injectRenameError makes every directory rename fail with errno. File renames also fail once maxFiles of them have
// succeeded, unless maxFiles is negative. The returned slice collects the names of the renamed files.
func injectRenameError(t *testing.T, errno syscall.Errno, maxFiles int) (moved *[]string) {
	moved = new([]string)
	t.Cleanup(func() { rename = os.Rename })
	rename = func(from, to string) error {
		info, err := os.Stat(from)
		if err != nil {
			return err
		}
		if info.IsDir() || len(*moved) == maxFiles {
			return &os.LinkError{Op: "rename", Old: from, New: to, Err: errno}
		}
		*moved = append(*moved, filepath.Base(from))
		return os.Rename(from, to)
	}
	return moved
}

// newDirWithDataset returns a temporary Dir for target that contains placeholder dataset files.
func newDirWithDataset(t *testing.T, target string) *Dir {
	d, err := New(target)
	if err == nil {
		err = os.Mkdir(filepath.Join(d.Name, "train"), 0o777)
	}
	for _, name := range []string{".written", "train/0.arrow", "train/index.json"} {
		if err == nil {
			err = os.WriteFile(filepath.Join(d.Name, name), []byte(name), 0o666)
		}
	}
	if err != nil {
		t.Fatal(err)
	}
	return d
}

func TestCheckDetectsUnsupportedRename(t *testing.T) {
	parent := t.TempDir()
	target := filepath.Join(parent, "out")
	if err := Check(target); err != nil {
		t.Error(err)
	}
	for _, errno := range []syscall.Errno{syscall.EMFILE, syscall.ENOTSUP, syscall.ENOSYS, syscall.EPERM, syscall.EXDEV} {
		injectRenameError(t, errno, 0)
		if err := Check(target); err == nil || !strings.Contains(err.Error(), "write to a local disk") {
			t.Errorf("%v: the error is %v", errno, err)
		}
	}
	if left, _ := os.ReadDir(parent); len(left) > 0 {
		t.Errorf("Check has left %v", left)
	}
	rename = func(from, to string) error {
		if filepath.Dir(to) == target {
			return syscall.EXDEV
		}
		return os.Rename(from, to)
	}
	if err := os.Mkdir(target, 0o777); err != nil {
		t.Fatal(err)
	}
	if err := Check(target); err == nil || !strings.Contains(err.Error(), "mount point") {
		t.Errorf("for a mount point, the error is %v", err)
	}
}

func TestRenameFallsBackToMovingIndividualFiles(t *testing.T) {
	parent := t.TempDir()
	target, moved := filepath.Join(parent, "out"), injectRenameError(t, syscall.EMFILE, -1)
	if err := newDirWithDataset(t, target).Rename(target); err != nil {
		t.Fatal(err)
	}
	text, _ := os.ReadFile(filepath.Join(target, "train/0.arrow"))
	left, _ := os.ReadDir(parent)
	if string(text) != "train/0.arrow" || len(left) != 1 || !slices.Equal(*moved, []string{"index.json", "0.arrow", ".written"}) {
		t.Errorf("the files %q were moved, the shard has %q, and there are %v", *moved, text, left)
	}

	d := newDirWithDataset(t, target+"2")
	defer d.Remove()
	d.Volatile = true
	if err := d.Rename(target + "2"); err == nil || !strings.Contains(err.Error(), "SHARDFEED_CACHE") {
		t.Errorf("for the cache, the error is %v", err)
	}
}

func TestFilesAreKeptIfRenameFails(t *testing.T) {
	target := filepath.Join(t.TempDir(), "out")
	injectRenameError(t, syscall.EPERM, 1)
	outer := newDirWithDataset(t, target)
	table := filepath.Join(outer.Name, "table")
	inner := newDirWithDataset(t, table)
	err := inner.Rename(table)
	if !errors.Is(err, ErrKept) || !strings.Contains(err.Error(), inner.Name) {
		t.Fatalf("Rename = %v, want ErrKept with the path %s", err, inner.Name)
	}
	if err := errors.Join(inner.Remove(), outer.End(err), newDirWithDataset(t, target).End(nil)); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(filepath.Join(inner.Name, "train/0.arrow")); err != nil {
		t.Error(err)
	}
}

func TestCheckInsideDetectsUnsupportedRename(t *testing.T) {
	dir := t.TempDir()
	if err := CheckInside(dir, 2); err != nil {
		t.Error(err)
	}
	for _, errno := range []syscall.Errno{syscall.EMFILE, syscall.ENOTSUP, syscall.ENOSYS, syscall.EPERM, syscall.EXDEV} {
		injectRenameError(t, errno, 0)
		// The error must not match ErrUnsupported, which callers of checkpoint.Lock ignore because it means that
		// locking is unavailable.
		if err := CheckInside(dir, 2); err == nil || !strings.Contains(err.Error(), "--rename-dir-limit") || errors.Is(err, errors.ErrUnsupported) {
			t.Errorf("%v: the error is %v", errno, err)
		}
	}
	if left, _ := os.ReadDir(dir); len(left) > 0 {
		t.Errorf("CheckInside has left %v", left)
	}
}
