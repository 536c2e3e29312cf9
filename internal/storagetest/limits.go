package storagetest

import (
	"runtime"

	"github.com/shardfeed/shardfeed/internal/files/cachedir"
	"github.com/shardfeed/shardfeed/internal/storage/cache"
	"github.com/shardfeed/shardfeed/internal/storage/mapped"
)

// SetMemory overrides the detected memory size, in bytes, until restore is called.
func SetMemory(n int64) (restore func()) {
	before := mapped.Memory
	mapped.Memory = func() int64 { return n }
	return func() { mapped.Memory = before }
}

// SetDiskFree overrides the function that reports free and total disk space until restore is called.
func SetDiskFree(f func(dir string) (free, size int64)) (restore func()) {
	before := cachedir.DiskFree
	cachedir.DiskFree = f
	return func() { cachedir.DiskFree = before }
}

// SetMaxFiles overrides the maximum number of memory-mapped files until restore is called. It does nothing on Windows,
// which has no such limit, so that files are never mapped on demand there.
func SetMaxFiles(n int) (restore func()) {
	if runtime.GOOS == "windows" {
		return func() {}
	}
	before := mapped.MaxFiles
	mapped.MaxFiles = func() int { return n }
	return func() { mapped.MaxFiles = before }
}

// SetMaxEagerBytes overrides the size of the largest dataset that Open decodes up front. Calling restore undoes the
// change.
func SetMaxEagerBytes(n int64) (restore func()) {
	before := cache.MaxEagerBytes
	cache.MaxEagerBytes = n
	return func() { cache.MaxEagerBytes = before }
}

// SetMinJoinedChunks overrides cache.MinJoinedChunks, so that small files are merged into chunks of at most 1/n of
// the dataset. Calling restore undoes the change.
func SetMinJoinedChunks(n int64) (restore func()) {
	before := cache.MinJoinedChunks
	cache.MinJoinedChunks = n
	return func() { cache.MinJoinedChunks = before }
}
