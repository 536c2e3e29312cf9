package disk

import "os"

// Windows refuses to rename, replace or delete a file that a program has open, and to open a file that is being
// deleted. Virus scanners and other shardfeed processes often keep a file open for a moment, so the functions in this
// file retry there.

// Rename is like os.Rename. On Windows, the caller must first close the file, or all files in the directory.
func Rename(from, to string) error { return rename(from, to) }

// Remove is like os.Remove.
func Remove(name string) error {
	return RetryWhileInUse(func() error { return os.Remove(name) })
}

// RemoveAll is like os.RemoveAll.
func RemoveAll(name string) error { return removeAll(name) }

// Open is like os.Open, for a file that another process may be replacing or trying to delete.
func Open(name string) (f *os.File, err error) {
	err = RetryWhileInUse(func() error {
		f, err = os.Open(name)
		return err
	})
	return f, err
}

// ReadFile is like os.ReadFile, for a file that another process may be replacing.
func ReadFile(name string) (content []byte, err error) {
	err = RetryWhileInUse(func() error {
		content, err = os.ReadFile(name)
		return err
	})
	return content, err
}

// RemoveFiles removes the named files in order, and ignores those that do not exist. On Windows, it does not wait: if
// any of the files is open, it removes none of them.
func RemoveFiles(names []string) error { return removeFiles(names) }

// CreateUnnamed creates a file in the default temporary directory. The system deletes the file when it is closed,
// even if the process is killed.
func CreateUnnamed() (*os.File, error) { return createUnnamed() }
