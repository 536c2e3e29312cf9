package fault

import (
	"context"
	"errors"
	"slices"
	"syscall"
)

// passingErrnos are the errors of the system that depend on the state of a machine or a network.
var passingErrnos = []syscall.Errno{
	syscall.ENOMEM, syscall.ENOBUFS, syscall.EAGAIN, syscall.EINTR, syscall.EBUSY, syscall.ECANCELED,
	syscall.EMFILE, syscall.ENFILE, syscall.ENOLCK, syscall.ENOSPC, syscall.EDQUOT, syscall.EROFS,
	syscall.EIO, syscall.ESTALE, syscall.ENODEV, syscall.ENXIO,
	syscall.ETIMEDOUT, syscall.EPIPE, syscall.ENOTCONN, syscall.ESHUTDOWN, syscall.EADDRNOTAVAIL,
	syscall.ECONNABORTED, syscall.ECONNREFUSED, syscall.ECONNRESET,
	syscall.ENETDOWN, syscall.ENETRESET, syscall.ENETUNREACH, syscall.EHOSTDOWN, syscall.EHOSTUNREACH,
}

// ErrNoLibrary is matched by the error for a file that only a missing library can read.
var ErrNoLibrary = errors.New("a required library is missing on this machine")

// passing is an error that MarkPassing has marked.
type passing struct{ error }

func (p passing) Unwrap() error { return p.error }

// MarkPassing wraps err so that IsPassing reports true. The text stays the same.
func MarkPassing(err error) error { return passing{err} }

// IsPassing reports whether an error comes from the machine, the network or a cancellation. It then
// says nothing about the sample that was being read, which another try may read well.
func IsPassing(err error) bool {
	if errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded) || errors.Is(err, ErrNoLibrary) {
		return true
	}
	if _, ok := errors.AsType[passing](err); ok {
		return true
	}
	if errno, ok := errors.AsType[syscall.Errno](err); ok {
		return slices.Contains(passingErrnos, errno) || slices.Contains(systemErrnos, errno)
	}
	network, ok := errors.AsType[networkError](err)
	return ok && (network.Timeout() || network.Temporary())
}

// networkError is net.Error, without the import.
type networkError interface {
	error
	Timeout() bool
	Temporary() bool
}
