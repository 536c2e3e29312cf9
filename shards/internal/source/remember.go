package source

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"time"

	"github.com/shardfeed/shardfeed/internal/files/cachedir"
	storage "github.com/shardfeed/shardfeed/internal/files/disk"
	"github.com/shardfeed/shardfeed/internal/files/inflight"
)

// Head returns the first bytes of f, as produced by read. For a remote or mounted file, it caches the result, and
// does not call read again until the file changes.
func Head(ctx context.Context, f File, read func() ([]byte, error)) ([]byte, error) {
	if f.uploaded() { // its current version tag is unknown
		return read()
	}
	if IsRemote(f.Name) {
		// Store the header with the listings, which are never evicted, because both are needed to open cached data
		// offline.
		name := headName(f.Name, fmt.Sprint(f.Size), f.Version())
		return recall(ctx, name, storedAt(ctx, name), save, read)
	}
	requests := inflight.Of(ctx)
	info, err := requests.Stat(ctx, f.Name)
	if err != nil || !requests.Mount(info).Remote {
		return read()
	}
	return Remember(ctx, "head", f.Name, requests.Mount(info), storage.VersionOf(info), read)
}

// CachedMetadata returns bytes that are needed to open a mounted file, such as its header, and calls read only once
// per version of the file. kind distinguishes multiple entries for the same file.
//
// The result of read must depend only on that file, so that each run can apply its options and look for companion
// files again. If the mount does not report real modification times, the result is cached only until Release.
func Remember(ctx context.Context, what, name string, mount storage.Mount, v storage.Version, read func() ([]byte, error)) ([]byte, error) {
	// omit the inode, which a remount changes
	key := headName(what, cachedir.Absolute(name), fmt.Sprint(v.Size, v.Modified, v.Changed))
	s := settingsOf(ctx)
	root := s.cache
	if root == "" || isPlaceholderTime(ctx, name, mount, time.Unix(0, v.Modified)) {
		return recall(ctx, key, "", save, read)
	}
	settled := func() ([]byte, error) {
		select {
		case <-time.After(v.Unsettled()): // until then, a write might not change the timestamp
			return read()
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		}
	}
	s.touchHeaders.Do(func() { cachedir.Touch(cachedir.HeadersDir(root)) })
	saveHeader := func(file string, content []byte) bool {
		s.storedHeaders.Store(true)
		return cachedir.CreateHeadersDir(root) == nil && save(file, content)
	}
	return recall(ctx, key, filepath.Join(cachedir.HeadersDir(root), key), saveHeader, settled)
}

// TrimCache evicts unused entries until the cache fits within limit, which is shards.Options.CacheSize. It does
// nothing unless CachedMetadata has written to the cache since the last call. Headers are too small to reserve disk
// space for individually.
func TrimCache(ctx context.Context, limit int64) {
	if s := settingsOf(ctx); s.storedHeaders.Swap(false) {
		cachedir.Trim(s.cache, limit)
	}
}

// headFileName returns the name of the cache file that stores the header identified by key.
func headName(key ...string) string {
	return digest(append(key, fmt.Sprint(cachedir.Version))...) + ".head" // versions may differ in which files they decompress
}

// loadOrRead returns the content of the cache file at the path file. On a miss, it calls read and saves the result
// with store. If file is "" or saving fails, the result is kept in memory under key until the dataset is closed.
func recall(ctx context.Context, name, file string, store func(string, []byte) bool, read func() ([]byte, error)) ([]byte, error) {
	unsaved := &settingsOf(ctx).unsaved
	if content, ok := unsaved.Load(name); ok {
		return slices.Clone(content.([]byte)), nil
	}
	if content, ok := load(file); ok {
		return content, nil
	}
	content, err := read()
	if err == nil && !store(file, content) {
		unsaved.Store(name, slices.Clone(content))
	}
	return content, err
}
