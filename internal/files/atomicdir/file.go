package atomicdir

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"

	"github.com/shardfeed/shardfeed/internal/files/disk"
)

// TempFile is a regular expression for the names of WriteFile's temporary files, which a killed process may leave
// behind.
const TempFile = `\.new-[0-9a-f]+`

// FileOptions configures WriteFile.
type FileOptions struct {
	TempDir  string      // directory for the temporary file, on the same file system; defaults to the target's directory
	Perm     fs.FileMode // permissions before the umask; 0 means 0o666
	Volatile bool        // skip fsync, because the file can be regenerated
	KeepOld  bool        // do not replace an existing file; ignored if hard links are unsupported
}

// WriteFile creates or replaces a file atomically. Readers see the old content or the new one. Unless opts.Volatile is
// set, the new content survives a power cut once WriteFile has returned nil.
func WriteFile(name string, content []byte, opts FileOptions) error {
	if err := replaceFile(name, content, opts); err != nil || opts.Volatile {
		return err
	}
	return SyncDir(filepath.Dir(name))
}

func replaceFile(name string, content []byte, opts FileOptions) error {
	temp := filepath.Join(cmp.Or(opts.TempDir, filepath.Dir(name)), fmt.Sprintf(".new-%x", rand.Uint64()))
	f, err := os.OpenFile(temp, os.O_WRONLY|os.O_CREATE|os.O_EXCL, cmp.Or(opts.Perm, 0o666))
	if err != nil {
		return err
	}
	defer os.Remove(temp) // no effect after a successful rename
	_, err = f.Write(content)
	if err == nil && !opts.Volatile {
		err = disk.Sync(f)
	}
	if err := errors.Join(err, f.Close()); err != nil {
		return err
	}
	if opts.KeepOld {
		if err := os.Link(temp, name); err == nil || errors.Is(err, fs.ErrExist) {
			return nil
		}
	}
	return disk.Rename(temp, name)
}
