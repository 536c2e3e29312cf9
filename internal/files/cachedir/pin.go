package cachedir

import (
	"os"
	"runtime"
	"sync"
	"sync/atomic"

	"github.com/shardfeed/shardfeed/internal/files/disk"
	"github.com/shardfeed/shardfeed/internal/files/filelock"
)

// A pin keeps other processes from evicting a chunk or an entry. On Unix, it is a shared lock on a file. Windows refuses
// to delete a file that is open or mapped, so there a chunk needs no pin, and an entry is pinned by keeping its tag open.
// Locks would not work there, because an evicting process could not remove a directory while it locks a file in it.
const pinsAreLocks = runtime.GOOS != "windows"

// descriptorPins is the number of file descriptors that pinWithDescriptor keeps open.
var descriptorPins atomic.Int64

// pinWithDescriptor pins the named file until release is called. Such pins may use an eighth of the process's file
// descriptors. Beyond that, the file is not pinned, and its data stays readable if it is evicted while mapped.
func pinWithDescriptor(name string) (release func(), ok bool) {
	if !pinsAreLocks {
		return func() {}, true
	}
	if descriptorPins.Add(1) > int64(disk.MaxOpen()/8) {
		descriptorPins.Add(-1)
		return func() {}, false
	}
	unlock, err := filelock.TryLockExisting(name, filelock.Shared)
	release = sync.OnceFunc(func() {
		unlock()
		descriptorPins.Add(-1)
	})
	if err != nil {
		release()
	}
	return release, err == nil
}

// pinEntry pins the account's entry, unless it needs no pin or has one. It is called on every use of the account,
// because the entry may not exist at first. The caller must hold a.ledger.mu.
func (a *Account) pinEntry() {
	if a.unpinnedTag == "" {
		return
	}
	if release, ok := pinTag(a.unpinnedTag); ok {
		a.unpin, a.unpinnedTag = release, ""
	}
}

// pinTag pins an entry's CACHEDIR.TAG until release is called. On Windows it keeps the file open instead, since a table
// that is being opened has no mapped file yet.
func pinTag(name string) (release func(), ok bool) {
	if pinsAreLocks {
		return pinWithDescriptor(name)
	}
	f, err := os.Open(name)
	if err != nil {
		return func() {}, false
	}
	return func() { f.Close() }, true
}

// blockPins reports whether the named file is pinned. If it is not, it cannot be pinned until release is called.
func blockPins(name string) (release func(), pinned bool) {
	if !pinsAreLocks {
		return func() {}, false
	}
	return tryFlock(name, filelock.Exclusive)
}
