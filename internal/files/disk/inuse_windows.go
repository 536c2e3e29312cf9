package disk

import (
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/windows"
)

// TempDirVariable is the environment variable that selects the default temporary directory.
const TempDirVariable = "TMP"

// inUseTimeout is how long an operation is retried while a file is in use.
const inUseTimeout = 2 * time.Second

// MayBeInUse reports whether err can be caused by an open file. Windows reports a missing permission in the same way.
func MayBeInUse(err error) bool {
	return errors.Is(err, windows.ERROR_SHARING_VIOLATION) || errors.Is(err, windows.ERROR_ACCESS_DENIED)
}

// RetryWhileInUse repeats operation for up to two seconds, while it fails because a file may be in use.
func RetryWhileInUse(operation func() error) error { return retryWhile(MayBeInUse, operation) }

// retryWhile repeats operation for up to two seconds, while isTransient accepts its error.
func retryWhile(isTransient func(error) bool, operation func() error) error {
	began := time.Now()
	for {
		err := operation()
		if !isTransient(err) || time.Since(began) > inUseTimeout {
			return explainInUse(err)
		}
		time.Sleep(time.Millisecond + time.Since(began)/8)
	}
}

func explainInUse(err error) error {
	if MayBeInUse(err) {
		return fmt.Errorf("%w (if another program has a file open there, close it and try again)", err)
	}
	return err
}

func rename(from, to string) error {
	return RetryWhileInUse(func() error {
		err := os.Rename(from, to)
		if !MayBeInUse(err) {
			return err
		}
		if info, statErr := os.Lstat(to); statErr == nil && info.IsDir() { // report this as other systems do
			return &os.LinkError{Op: "rename", Old: from, New: to, Err: windows.ERROR_ALREADY_EXISTS}
		}
		return err
	})
}

// removeAll also retries if a directory is not empty, because a deleted file may keep its name until it is closed.
func removeAll(name string) error {
	isTransient := func(err error) bool { return MayBeInUse(err) || errors.Is(err, windows.ERROR_DIR_NOT_EMPTY) }
	return retryWhile(isTransient, func() error { return os.RemoveAll(name) })
}

// removeFiles first opens all files for deletion. That fails for a file that is being read or written, and keeps
// others from opening it. It then marks them for deletion, which takes effect when they are closed.
func removeFiles(names []string) error {
	var files []*os.File
	defer func() {
		for _, f := range files {
			f.Close()
		}
	}()
	for _, name := range names {
		f, err := CreateFile(name, windows.DELETE, windows.FILE_SHARE_READ|windows.FILE_SHARE_DELETE, windows.OPEN_EXISTING)
		if err == nil {
			files = append(files, f)
		} else if !errors.Is(err, fs.ErrNotExist) {
			return explainInUse(err)
		}
	}
	for i, f := range files {
		if err := markForDeletion(f, 1); err != nil { // the file is read-only, or mapped into memory
			for _, marked := range files[:i] {
				_ = markForDeletion(marked, 0)
			}
			return explainInUse(&fs.PathError{Op: "remove", Path: f.Name(), Err: err})
		}
	}
	return nil
}

// markForDeletion sets the DeleteFile field of the file's FILE_DISPOSITION_INFO to 1 or 0.
func markForDeletion(f *os.File, deleteFile byte) error {
	return windows.SetFileInformationByHandle(windows.Handle(f.Fd()), windows.FileDispositionInfo, &deleteFile, 1)
}

// CreateFile calls the Windows function of that name, for the sharing modes that os.OpenFile does not offer. It does
// not follow a symbolic link.
func CreateFile(name string, access, sharing, creation uint32) (*os.File, error) {
	return createFile(name, access, sharing, creation, windows.FILE_FLAG_OPEN_REPARSE_POINT)
}

func createFile(name string, access, sharing, creation, flags uint32) (*os.File, error) {
	path, err := windows.UTF16PtrFromString(name)
	var handle windows.Handle
	if err == nil {
		handle, err = windows.CreateFile(path, access, sharing, nil, creation, flags, 0)
	}
	if err != nil {
		return nil, &fs.PathError{Op: "open", Path: name, Err: err}
	}
	return os.NewFile(uintptr(handle), name), nil
}

func createUnnamed() (*os.File, error) {
	name := filepath.Join(os.TempDir(), "shardfeed-"+rand.Text())
	return os.OpenFile(name, os.O_RDWR|os.O_CREATE|os.O_EXCL|windows.O_FILE_FLAG_DELETE_ON_CLOSE, 0o600)
}
