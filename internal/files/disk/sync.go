package disk

import (
	"errors"
	"io/fs"
	"os"
	"syscall"

	"github.com/shardfeed/shardfeed/internal/base/fault"
)

// Sync writes an open file or directory to disk. Use it instead of f.Sync, which fails on some drives on macOS.
func Sync(f *os.File) error { return syncWithFallback(f.Name(), f.Sync, fallbackSync(f)) }

// syncWithFallback calls fullSync. If the file system rejects that kind of request, it calls fallback, unless that is
// nil. name is for error messages.
//
// On macOS, os.File.Sync requests F_FULLFSYNC, and uses fsync only after ENOTSUP. Some exFAT drivers reject the
// request with ENOTTY instead, and macFUSE with EINVAL. Other errors are final, because a second attempt can succeed
// although the data is lost.
func syncWithFallback(name string, fullSync, fallback func() error) error {
	err := fullSync()
	isRejected := fault.Is(err, syscall.ENOTTY) || fault.Is(err, syscall.EINVAL) || errors.Is(err, errors.ErrUnsupported)
	if !isRejected || fallback == nil {
		return err
	}
	err = fallback()
	for fault.Is(err, syscall.EINTR) {
		err = fallback()
	}
	if err != nil {
		return &fs.PathError{Op: "sync", Path: name, Err: err}
	}
	return nil
}
