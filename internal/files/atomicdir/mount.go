package atomicdir

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/files/disk"
)

// ErrKept is wrapped by Rename's error if the file system cannot move the files. The files are left in place.
var ErrKept = errors.New("the output is incomplete, but the written files are kept")

// rename is disk.Rename. Tests replace it.
var rename = disk.Rename

// isRenameUnsupported reports whether err means that the file system does not support the rename. Bucket mounts can
// rename only small directories, or none at all. gcsfuse reports this as EMFILE.
func isRenameUnsupported(err error) bool {
	return errors.Is(err, errors.ErrUnsupported) || fault.Is(err, syscall.EMFILE) || fault.Is(err, syscall.EPERM) || fault.Is(err, syscall.EXDEV)
}

// Check returns an error if the file system cannot rename a directory to target. Call it before writing any data.
// Other problems, such as an existing target, are left for the write itself to report.
func Check(target string) error {
	if entries, _ := os.ReadDir(target); len(entries) > 0 {
		return nil
	}
	d, err := New(target)
	if errors.Is(err, ErrNotSynced) {
		return err
	} else if err != nil {
		return nil
	}
	defer d.Remove()
	// Linux checks for a cross-mount rename before it looks up the file, so a nonexistent file works as a probe.
	err = rename(filepath.Join(d.Name, "none"), filepath.Join(target, "none"))
	if info, _ := os.Lstat(target); info != nil && info.IsDir() && fault.Is(err, syscall.EXDEV) {
		return fmt.Errorf("cannot write to %s: the output would replace a mount point; specify a new directory inside it", target)
	}
	if err := d.probeRename(1); isRenameUnsupported(err) {
		return fmt.Errorf("cannot write to %s: the file system cannot rename directories (%v), which is common for mounted buckets; "+
			"write to a local disk instead, or remount with --rename-dir-limit=1000 if you use gcsfuse", target, describeFailure(err))
	}
	return nil
}

// CheckInside returns an error if the file system containing dir cannot rename a directory with the given number of
// files. Other problems are ignored. The result does not wrap the system error, which may be errors.ErrUnsupported.
func CheckInside(dir string, files int) error {
	d, err := New(filepath.Join(dir, "rename"))
	if err != nil {
		return nil
	}
	defer d.Remove()
	if err := d.probeRename(files); isRenameUnsupported(err) {
		return renameUnsupportedError(dir, err)
	}
	return nil
}

// RenameInside renames a directory within its parent. If the file system can't rename directories, it returns
// the same error as CheckInside.
func RenameInside(from, to string) error {
	err := rename(from, to)
	// EPERM may be specific to this directory, for example if its parent has the sticky bit.
	if isRenameUnsupported(err) && !fault.Is(err, syscall.EPERM) {
		return renameUnsupportedError(filepath.Dir(to), err)
	}
	return err
}

func renameUnsupportedError(dir string, err error) error {
	return fmt.Errorf("%s is on a file system that cannot rename directories (%v), which is common for mounted buckets; "+
		"use a local disk or NFS instead, or remount with --rename-dir-limit=1000 if you use gcsfuse", dir, describeFailure(err))
}

// probeRename creates a test directory with the given number of files, renames it, and returns the rename error. It
// returns nil if the test directory cannot be set up.
func (d *Dir) probeRename(files int) error {
	trial := filepath.Join(d.Name, "trial")
	if os.Mkdir(trial, 0o777) != nil {
		return nil
	}
	for i := range files {
		if os.WriteFile(filepath.Join(trial, fmt.Sprint("file", i)), nil, 0o666) != nil {
			return nil
		}
	}
	return rename(trial, trial+"-renamed")
}

// describeFailure formats a rename error for use in a message, omitting the paths.
func describeFailure(err error) string {
	if link, ok := errors.AsType[*os.LinkError](err); ok {
		err = link.Err
	}
	return fmt.Sprintf("failed with %q", err)
}

// Move renames a directory. If the file system does not support that, it moves the files one by one, which is not
// atomic. If that fails too, the error wraps ErrKept.
func Move(from, to string) error {
	if err := rename(from, to); !isRenameUnsupported(err) {
		return err
	}
	if err := os.Mkdir(to, 0o777); errors.Is(err, fs.ErrExist) { // another process was faster
		return err
	}
	if err := moveFiles(from, to); err != nil {
		return fmt.Errorf("cannot create %s: moving the files into it %s: %w; "+
			"copy the remaining files from %s manually", to, describeFailure(err), ErrKept, from)
	}
	_ = os.RemoveAll(from) // only empty directories remain
	return nil
}

func moveFiles(from, to string) error {
	var files, dirs []string
	err := fs.WalkDir(os.DirFS(from), ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if entry.IsDir() {
			dirs = append(dirs, filepath.Join(to, name))
			return os.MkdirAll(filepath.Join(to, name), 0o777)
		}
		files = append(files, name)
		return nil
	})
	if err != nil {
		return err
	}
	slices.SortStableFunc(files, func(a, b string) int { return cmp.Compare(moveOrder(a), moveOrder(b)) })
	for _, name := range files {
		if err := rename(filepath.Join(from, name), filepath.Join(to, name)); err != nil {
			return err
		}
	}
	for _, dir := range dirs {
		if err := SyncDir(dir); err != nil {
			return err
		}
	}
	return nil
}

// moveOrder returns a sort key for moving files one by one, chosen so that a half-moved directory is never mistaken
// for a smaller dataset. index.json comes first, because readers reject an index whose shards are missing. Hidden
// files come last, because they mark a job as complete.
func moveOrder(name string) int {
	switch base := filepath.Base(name); {
	case base == "index.json":
		return 0
	case !strings.HasPrefix(base, "."):
		return 1
	}
	return 2
}
