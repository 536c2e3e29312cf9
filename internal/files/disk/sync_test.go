package disk

import (
	"errors"
	"io/fs"
	"syscall"
	"testing"
)

// Only a rejected request for a full sync is repeated with fsync, and no failure is hidden.
func TestSyncFallsBackOnlyIfFullSyncIsRejected(t *testing.T) {
	for _, c := range []struct {
		name     string
		full     error
		fallback []error // the results of the expected calls
		want     error
	}{
		{"success", nil, nil, nil},
		{"exFAT", syscall.ENOTTY, []error{nil}, nil},
		{"macFUSE", syscall.EINVAL, []error{nil}, nil},
		{"unsupported", errors.ErrUnsupported, []error{nil}, nil},
		{"interrupted", syscall.ENOTTY, []error{syscall.EINTR, nil}, nil},
		{"fsync fails", syscall.ENOTTY, []error{syscall.EIO}, syscall.EIO},
		{"failing disk", syscall.EIO, nil, syscall.EIO},
		{"full disk", syscall.ENOSPC, nil, syscall.ENOSPC},
	} {
		t.Run(c.name, func(t *testing.T) {
			full := func() error {
				if c.full == nil {
					return nil
				}
				return &fs.PathError{Op: "sync", Path: "a", Err: c.full}
			}
			calls := 0
			err := syncWithFallback("a", full, func() error {
				if calls++; calls > len(c.fallback) {
					return nil
				}
				return c.fallback[calls-1]
			})
			if !errors.Is(err, c.want) || calls != len(c.fallback) {
				t.Errorf("got %v after %d calls of fsync, want %v after %d", err, calls, c.want, len(c.fallback))
			}
			if err := syncWithFallback("a", full, nil); !errors.Is(err, c.full) {
				t.Errorf("without a fallback, got %v, want %v", err, c.full)
			}
		})
	}
}
