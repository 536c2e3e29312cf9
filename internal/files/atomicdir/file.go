package atomicdir

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
)

// TempFile matches the names of WriteFile's temporary files, which a killed process leaves behind.
const TempFile = `\.new-[0-9a-f]+`

// FileOptions say how WriteFile writes.
type FileOptions struct {
	TempDir  string      // on the same file system; "" means beside the file
	Perm     fs.FileMode // before the umask; 0 means 0o666
	Volatile bool        // the file can be made again, so nothing is synced to disk
	KeepOld  bool        // an existing file stays, if the file system has hard links
}

// WriteFile creates or replaces a file atomically. Readers see the old content or the new one.
func WriteFile(name string, content []byte, opts FileOptions) error {
	temp := filepath.Join(cmp.Or(opts.TempDir, filepath.Dir(name)), fmt.Sprintf(".new-%x", rand.Uint64()))
	f, err := os.OpenFile(temp, os.O_WRONLY|os.O_CREATE|os.O_EXCL, cmp.Or(opts.Perm, 0o666))
	if err != nil {
		return err
	}
	defer os.Remove(temp) // it is gone after Rename
	_, err = f.Write(content)
	if err == nil && !opts.Volatile {
		err = f.Sync()
	}
	if err := errors.Join(err, f.Close()); err != nil {
		return err
	}
	if opts.KeepOld {
		if err := os.Link(temp, name); err == nil || errors.Is(err, fs.ErrExist) {
			return nil
		}
	}
	return os.Rename(temp, name)
}
