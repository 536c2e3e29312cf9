//go:build !windows

package disk

import (
	"errors"
	"io/fs"
	"os"
)

// TempDirVariable is the environment variable that selects the default temporary directory.
const TempDirVariable = "TMPDIR"

// MayBeInUse returns false, because only on Windows does an open file make other operations fail.
func MayBeInUse(error) bool { return false }

// RetryWhileInUse calls operation once. On Windows, it retries while a file may be in use.
func RetryWhileInUse(operation func() error) error { return operation() }

func rename(from, to string) error { return os.Rename(from, to) }

func removeAll(name string) error { return os.RemoveAll(name) }

func removeFiles(names []string) error {
	for _, name := range names {
		if err := os.Remove(name); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return nil
}

func createUnnamed() (*os.File, error) {
	f, err := os.CreateTemp("", "shardfeed-")
	if err != nil {
		return nil, err
	}
	if err := os.Remove(f.Name()); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}
