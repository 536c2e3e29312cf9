package fault

import (
	"errors"
	"fmt"
	"io/fs"
	"syscall"
)

// remoteError is implemented by the errors of remote storage.
type remoteError interface {
	error
	IsStorageFailure() bool
}

// IsStorageFailure reports whether err means that a disk or server failed to answer, so that nothing is known about the
// file. It returns false for a file that does not exist or has invalid contents. It also returns false if a server
// denies access, because S3 reports a missing key that way if listing is forbidden.
func IsStorageFailure(err error) bool {
	if IsAbsent(err) {
		return false
	}
	if remote, ok := errors.AsType[remoteError](err); ok {
		return remote.IsStorageFailure()
	}
	_, isSystemError := errors.AsType[syscall.Errno](err)
	return isSystemError
}

// IsAbsent reports whether err proves that a file does not exist. That includes a path below a regular file.
func IsAbsent(err error) bool {
	return errors.Is(err, fs.ErrNotExist) || Is(err, syscall.ENOENT) || Is(err, syscall.ENOTDIR)
}

// WarnIfUnchecked passes a warning to warn if a storage failure has prevented an optional check. subject completes the
// sentence "cannot check ...". It ignores other errors, and a nil warn.
func WarnIfUnchecked(warn func(string), subject string, err error) {
	if warn != nil && IsStorageFailure(err) {
		warn(fmt.Sprintf("cannot check %s: %v", subject, err))
	}
}
