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

	"github.com/shardfeed/shardfeed/internal/files/disk"
	"github.com/shardfeed/shardfeed/internal/files/filelock"
)

// ErrBusy indicates that another process holds the lock.
var ErrBusy = filelock.ErrBusy

// Dir is a hidden temporary directory that will be renamed to its target. It is locked while in use, so that New can
// distinguish a directory abandoned by a killed process from one that is still being written, even on another
// machine.
type Dir struct {
	Name string // path of the directory, to which the caller adds files
	// Volatile indicates that the files can be regenerated, so Rename does not sync them to disk.
	Volatile bool

	lock      *os.File // lock file in the directory; nil once it is closed
	keepFiles bool
}

// New creates a temporary directory next to target, creating parent directories as necessary. It first removes any
// temporary directories that killed processes left behind for the same target. The caller must call Rename or Remove.
func New(target string) (*Dir, error) {
	parent, base := filepath.Split(target)
	if parent == "" {
		parent = "."
	}
	if err := MkdirAll(parent); err != nil {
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
		isLocked := false
		if err == nil {
			isLocked, err = isFileAt(d.lock, d.lock.Name())
		}
		if isLocked {
			return d, nil
		}
		if err != nil && !errors.Is(err, ErrBusy) && !errors.Is(err, fs.ErrNotExist) {
			return nil, errors.Join(err, d.Remove())
		}
		d.unlock()
	}
	return nil, fmt.Errorf("cannot create %s: its temporary directory was repeatedly removed by other processes", target)
}

// lock opens and locks the lock file in dir. flag is 0 or os.O_CREATE. With os.O_CREATE, a lack of lock support is
// not an error, because no other process can lock the file either.
func lock(dir string, flag int) (*os.File, error) {
	f, err := filelock.Open(filepath.Join(dir, lockName), os.O_RDWR|flag)
	if err != nil {
		return nil, err
	}
	if err := flock(f); err != nil && !(flag != 0 && errors.Is(err, errors.ErrUnsupported)) {
		f.Close()
		return nil, err
	}
	return f, nil
}

// removeAbandoned removes the temporary directories in parent that New created with the given prefix, unless a
// process still holds their lock.
func removeAbandoned(parent, prefix string) error {
	siblings, err := os.ReadDir(parent)
	if err != nil {
		return err
	}
	for _, old := range siblings {
		number, hasPrefix := strings.CutPrefix(old.Name(), prefix)
		if !hasPrefix || !old.IsDir() {
			continue
		}
		if _, err := strconv.ParseUint(number, 16, 32); err != nil || len(number) != 8 {
			continue
		}
		d := &Dir{Name: filepath.Join(parent, old.Name())}
		if d.lock, err = lock(d.Name, 0); err == nil {
			d.Remove() // if this fails, the next call tries again
		} else if errors.Is(err, fs.ErrNotExist) {
			os.Remove(d.Name) // it has no lock file; this succeeds only if it is empty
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
	if err := removeIfEmptyDir(target); err != nil {
		return err
	}
	if err := d.move(target); err != nil {
		return err
	}
	return errors.Join(d.sync(filepath.Dir(target)), d.unlock())
}

// removeIfEmptyDir makes room for a directory at target. It returns fs.ErrExist if anything but an empty directory is there.
func removeIfEmptyDir(target string) error {
	old, err := os.Lstat(target)
	if err == nil && old.IsDir() {
		os.Remove(target) // succeeds only if it is empty
		_, err = os.Lstat(target)
	}
	if err == nil {
		return fmt.Errorf("%s already exists: %w", target, fs.ErrExist)
	}
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

func (d *Dir) move(target string) error {
	err := rename(d.Name, target)
	if !isRenameUnsupported(err) {
		return err
	}
	if d.Volatile { // other processes would mistake a half-moved cache directory for a complete one
		return fmt.Errorf("cannot create %s: the file system cannot rename directories (%v), which is common for mounted buckets; "+
			"set SHARDFEED_CACHE to a directory on a local disk", target, describeFailure(err))
	}
	_ = d.unlock() // some mounts keep a deleted file under a hidden name while it is open
	err = Move(d.Name, target)
	d.keepFiles = errors.Is(err, ErrKept)
	return err
}

// End removes the directory, unless err wraps ErrKept. In that case the directory is preserved, and later calls to
// New leave it alone too. Use End for a Dir that contains other Dirs.
func (d *Dir) End(err error) error {
	d.keepFiles = d.keepFiles || errors.Is(err, ErrKept)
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
	if d.keepFiles {
		return errors.Join(d.removeLockFile(), d.unlock())
	}
	// Remove the lock file first, so that a waiting process cannot acquire it and conclude that it has locked the
	// directory. Then close it, because NFS does not delete open files.
	return errors.Join(d.removeLockFile(), d.unlock(), disk.RemoveAll(d.Name))
}

// removeLockFile unlinks the lock file. The lock itself is normally held until d.unlock is called.
func (d *Dir) removeLockFile() error {
	if d.lock == nil {
		return nil
	}
	if err := filelock.Unlink(d.lock.Name(), d.unlock); !errors.Is(err, fs.ErrNotExist) {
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
