package atomicdir

import (
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strconv"
	"strings"
)

// ErrBusy is the error if another process has a lock.
var ErrBusy = errors.New("the lock is held by another process")

// Dir is a temporary directory, hidden beside the target that it will become.
// It is locked until the process ends, so that New can tell the remains of a
// killed process from a directory that another process is writing, even on
// another machine.
type Dir struct {
	Name string // path of the directory, to which the caller adds files
	// Volatile says that the files can be made again, so Rename syncs nothing to disk.
	Volatile bool

	lock *os.File // lock file in the directory; nil if the system has no locks
	kept bool
}

// New creates a temporary directory for target, and the parent directories if
// necessary. Before that, it removes what killed processes left for the same
// target. The caller must call Rename or Remove.
func New(target string) (*Dir, error) {
	parent, base := filepath.Split(target)
	if parent == "" {
		parent = "."
	}
	if err := os.MkdirAll(parent, 0o777); err != nil {
		return nil, err
	}
	prefix := "." + base + ".tmp-"
	if err := removeAbandoned(parent, prefix); err != nil {
		return nil, err
	}
	for range 10 {
		d := &Dir{Name: filepath.Join(parent, fmt.Sprintf("%s%08x", prefix, rand.Uint32()))}
		err := os.Mkdir(d.Name, 0o777)
		if err != nil {
			return nil, err
		}
		// Another process may remove the directory before it is locked.
		d.lock, err = lock(d.Name, os.O_CREATE)
		if err == nil && (d.lock == nil || isAt(d.lock, d.lock.Name())) {
			return d, nil
		}
		if err != nil && !errors.Is(err, ErrBusy) && !errors.Is(err, fs.ErrNotExist) {
			return nil, errors.Join(err, d.Remove())
		}
		d.unlock()
	}
	return nil, fmt.Errorf("cannot create %s: its temporary directory was repeatedly removed by other processes", target)
}

// removeAbandoned removes directories that New created with the prefix and that no
// process has locked.
func removeAbandoned(parent, prefix string) error {
	siblings, err := os.ReadDir(parent)
	if err != nil || !canLock {
		return err
	}
	for _, old := range siblings {
		number, ours := strings.CutPrefix(old.Name(), prefix)
		if _, err := strconv.ParseUint(number, 16, 32); err != nil || !ours || len(number) != 8 || !old.IsDir() {
			continue
		}
		d := &Dir{Name: filepath.Join(parent, old.Name())}
		if d.lock, err = lock(d.Name, 0); err == nil {
			d.Remove() // if this fails, the next call tries again
		} else if errors.Is(err, fs.ErrNotExist) {
			os.Remove(d.Name) // only if it is empty: it was never locked
		}
	}
	return nil
}

// Rename renames the directory to target and syncs the parent directory. Its
// files must already be synced, unless the directory is volatile. It replaces an
// empty directory. If target is a file or a directory with files, the error is
// fs.ErrExist. If Rename fails, the caller must call Remove.
//
// If the file system can't rename the directory, see Move. After ErrKept, Remove removes nothing.
func (d *Dir) Rename(target string) error {
	if err := d.removeLockFile(); err != nil {
		return err
	}
	if err := d.sync(d.Name); err != nil {
		return err
	}
	if old, err := os.Lstat(target); err == nil && old.IsDir() {
		os.Remove(target) // only if it is empty
	}
	if _, err := os.Lstat(target); err == nil {
		return fmt.Errorf("%s already exists: %w", target, fs.ErrExist)
	}
	if err := d.move(target); err != nil {
		return err
	}
	return errors.Join(d.sync(filepath.Dir(target)), d.unlock())
}

func (d *Dir) move(target string) error {
	err := rename(d.Name, target)
	if !cannotRename(err) {
		return err
	}
	if d.Volatile { // other processes take a directory of the cache for complete
		return fmt.Errorf("cannot create %s: the file system cannot rename directories (%v), which is common for mounted buckets; "+
			"set SHARDFEED_CACHE to a directory on a local disk", target, cause(err))
	}
	_ = d.unlock() // a mount may keep an open file that was removed under a hidden name
	err = Move(d.Name, target)
	d.kept = errors.Is(err, ErrKept)
	return err
}

// End is Remove, unless err is ErrKept. Then the directory stays, and New doesn't remove it later.
// It suits a directory that has others in it.
func (d *Dir) End(err error) error {
	d.kept = d.kept || errors.Is(err, ErrKept)
	return d.Remove()
}

func (d *Dir) sync(dir string) error {
	if d.Volatile {
		return nil
	}
	return SyncDir(dir)
}

// Remove removes the directory and its files.
func (d *Dir) Remove() error {
	if d.kept {
		return errors.Join(d.removeLockFile(), d.unlock())
	}
	// Remove the lock file first, so that nobody who waits for it takes it for
	// a lock on the directory. Then close it, because NFS keeps open files.
	return errors.Join(d.removeLockFile(), d.unlock(), os.RemoveAll(d.Name))
}

// removeLockFile removes the lock file. It stays locked until unlock.
func (d *Dir) removeLockFile() error {
	if d.lock == nil {
		return nil
	}
	if err := os.Remove(d.lock.Name()); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

func (d *Dir) unlock() error {
	if d.lock == nil {
		return nil
	}
	err := d.lock.Close()
	d.lock = nil
	return err
}
