package cachedir

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"time"

	"github.com/shardfeed/shardfeed/internal/files/disk"
	"github.com/shardfeed/shardfeed/internal/files/filelock"
	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/platform/portable"
)

// A private ledger hides a process's accounts and claims from the others, and a pin needs a file that already exists.
// The functions in this file cover the time in between: from the moment that an entry or a chunk is needed, until it is
// pinned. They do nothing with a shared ledger. They also ignore errors: nothing is evicted from a read-only cache, and
// any other problem is reported when the data is written.

const (
	// claimName is an empty file next to a chunk's directory, which outlives the chunk. Processes hold a shared lock on
	// it while they load the chunk, and an exclusive lock while they evict it.
	claimName = "claim"
	// evictionTimeout is how long to wait for a process that is evicting the needed data. It may be suspended.
	evictionTimeout = 10 * time.Second
)

// ProtectEntry creates the cache entry in dir if necessary, and keeps other processes from evicting it as a whole until
// release is called. If one is already evicting it, ProtectEntry waits for that first. The caller must have an open
// Account for the entry.
func ProtectEntry(ctx context.Context, dir string) (release func()) {
	if !portable.Enabled() {
		return func() {}
	}
	for range maxRemovals {
		err := disk.RetryWhileInUse(func() error { return createEntry(dir) })
		if err == nil {
			release, err = waitAndPinTag(ctx, slashpath.Join(dir, tagName))
		}
		if err == nil {
			return release
		}
		if !errors.Is(err, fs.ErrNotExist) {
			break
		}
	}
	return func() {}
}

// waitAndPinTag is like pinTag, but waits for an eviction that is under way. The error then wraps fs.ErrNotExist.
func waitAndPinTag(ctx context.Context, name string) (release func(), err error) {
	if !pinsAreLocks {
		f, err := disk.Open(name)
		if err != nil {
			return nil, err
		}
		return func() { f.Close() }, nil
	}
	return retryWhileBusy(ctx, evictionTimeout, func() (func(), error) { return lockCurrentFile(name, filelock.Shared) })
}

// lockCurrentFile is like filelock.TryLockExisting, but fails with fs.ErrNotExist if the file was removed or replaced
// before the lock was granted.
func lockCurrentFile(name string, mode filelock.Mode) (release func(), err error) {
	f, err := filelock.OpenExisting(name, mode)
	if err != nil {
		return func() {}, err
	}
	if err = filelock.TryLock(f, mode); err == nil {
		err = checkStillAt(f, name)
	}
	if err != nil {
		f.Close()
		return func() {}, err
	}
	return func() { f.Close() }, nil
}

func checkStillAt(f *os.File, name string) error {
	opened, err := f.Stat()
	if err != nil {
		return err
	}
	current, err := os.Lstat(name)
	if err == nil && !os.SameFile(opened, current) {
		return fs.ErrNotExist
	}
	return err
}

// ProtectChunk keeps other processes from evicting the chunk in dir, or its entry, until release is called. The chunk
// need not exist yet. If a process is already evicting it, ProtectChunk waits for that first. The caller must have
// claimed the chunk with Account.Reserve.
func ProtectChunk(ctx context.Context, dir string) (release func()) {
	if !portable.Enabled() {
		return func() {}
	}
	parent := slashpath.Dir(dir)
	releaseEntry := ProtectEntry(ctx, slashpath.Dir(parent))
	_ = os.Mkdir(parent, 0o777) // it usually exists
	unlock, _ := retryWhileBusy(ctx, evictionTimeout, func() (func(), error) { return lockClaimFile(dir, filelock.Shared) })
	return func() {
		unlock()
		releaseEntry()
	}
}

// blockClaims reports whether any process has called ProtectChunk for the chunk in dir. If none has, such calls wait
// until release is called.
func blockClaims(dir string) (release func(), claimed bool) {
	if !portable.Enabled() {
		return func() {}, false
	}
	release, err := lockClaimFile(dir, filelock.Exclusive)
	return release, err == filelock.ErrBusy
}

// lockClaimFile tries to lock the claim file of the chunk in dir, which it creates if necessary. release is never nil.
func lockClaimFile(dir string, mode filelock.Mode) (release func(), err error) {
	name := slashpath.Join(slashpath.Dir(dir), claimName)
	if f, err := os.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o666); err == nil {
		f.Close()
	}
	return filelock.TryLockExisting(name, mode)
}

// retryWhileBusy calls tryLock until its error is not filelock.ErrBusy, or until timeout has passed. release is never
// nil.
func retryWhileBusy(ctx context.Context, timeout time.Duration, tryLock func() (release func(), err error)) (release func(), err error) {
	began := time.Now()
	for {
		release, err := tryLock()
		if err != filelock.ErrBusy || time.Since(began) > timeout {
			return release, err
		}
		release()
		select {
		case <-ctx.Done():
			return func() {}, context.Cause(ctx)
		case <-time.After(time.Millisecond + time.Since(began)/16):
		}
	}
}
