package source

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/shardfeed/shardfeed/internal/files/cachedir"
	storage "github.com/shardfeed/shardfeed/internal/files/disk"
	"github.com/shardfeed/shardfeed/internal/files/inflight"
	"github.com/shardfeed/shardfeed/internal/files/slashpath"
)

// Head returns the first bytes of f, as produced by read. For a remote or mounted file, it caches the result, and
// does not call read again until the file changes.
func Head(ctx context.Context, f File, read func() ([]byte, error)) ([]byte, error) {
	if f.wasUploaded() { // its current version tag is unknown
		return read()
	}
	if IsRemote(f.Name) {
		// Store the header with the listings, which are never evicted, because both are needed to open cached data
		// offline.
		name := headFileName(f.Name, fmt.Sprint(f.Size), f.Version())
		return loadOrRead(ctx, name, listingsPath(ctx, name), writeCacheFile, read)
	}
	return CachedIfMounted(ctx, "head", f, read)
}

// CachedIfMounted calls read for a file on a local disk, and [CachedMetadata] for a file on a network mount.
func CachedIfMounted(ctx context.Context, kind string, f File, read func() ([]byte, error)) ([]byte, error) {
	requests := inflight.FromContext(ctx)
	info, err := requests.Stat(ctx, f.Name)
	if err != nil || !requests.Mount(info).Remote {
		return read()
	}
	return CachedMetadata(ctx, kind, f.Name, requests.Mount(info), storage.VersionOf(info), read)
}

// CachedMetadata returns bytes that are needed to open a mounted file, such as its header, and calls read only once
// per version of the file. kind distinguishes multiple entries for the same file.
//
// The result of read must depend only on that file, so that each run can apply its options and look for companion
// files again. If the mount does not report real modification times, the result is cached only until Release.
func CachedMetadata(ctx context.Context, kind, name string, mount storage.Mount, v storage.Version, read func() ([]byte, error)) ([]byte, error) {
	// omit the inode, which a remount changes
	key := headFileName(kind, cachedir.Absolute(name), fmt.Sprint(v.Size, v.Modified, v.Changed))
	s := sessionOf(ctx)
	root := s.cacheDir
	if root == "" || isPlaceholderTime(ctx, name, mount, time.Unix(0, v.Modified)) {
		return loadOrRead(ctx, key, "", writeCacheFile, read)
	}
	readWhenStable := func() ([]byte, error) {
		select {
		case <-time.After(v.TimeUntilStable()): // until then, a write might not change the timestamp
			return read()
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		}
	}
	s.touchHeaders.Do(func() { cachedir.Touch(cachedir.HeadersDir(root)) })
	saveHeader := func(file string, content []byte) bool {
		s.hasNewHeaders.Store(true)
		return cachedir.CreateHeadersDir(root) == nil && writeCacheFile(file, content)
	}
	return loadOrRead(ctx, key, slashpath.Join(cachedir.HeadersDir(root), key), saveHeader, readWhenStable)
}

// CachedForFiles caches a result that depends on the contents of several files, until one of them changes. Unlike [Head],
// it does so for files on a local disk too. kind must identify everything else that the result depends on.
func CachedForFiles(ctx context.Context, kind string, files []File, read func() ([]byte, error)) ([]byte, error) {
	requests, key := inflight.FromContext(ctx), []string{kind}
	var mount storage.Mount
	var version storage.Version
	for _, f := range slices.Backward(files) { // leave mount and version at those of the first file
		if f.wasUploaded() {
			return read()
		} else if IsRemote(f.Name) {
			key = append(key, f.Name, fmt.Sprint(f.Size), f.Version())
			continue
		}
		info, err := requests.Stat(ctx, f.Name)
		if err != nil {
			return read()
		}
		mount, version = requests.Mount(info), storage.VersionOf(info)
		if version.TimeUntilStable() > 0 || isPlaceholderTime(ctx, f.Name, mount, time.Unix(0, version.Modified)) {
			return read()
		}
		key = append(key, cachedir.Absolute(f.Name), fmt.Sprint(version.Size, version.Modified, version.Changed))
	}
	first := files[0]
	if !IsRemote(first.Name) {
		return CachedMetadata(ctx, digest(key...), first.Name, mount, version, read)
	}
	first.Name += "#" + digest(key...)
	return Head(ctx, first, read)
}

// TrimCache evicts unused entries until the cache fits within limit, which is shards.Options.CacheSize. It does
// nothing unless CachedMetadata has written to the cache since the last call. Headers are too small to reserve disk
// space for individually.
func TrimCache(ctx context.Context, limit int64) {
	if s := sessionOf(ctx); s.hasNewHeaders.Swap(false) {
		cachedir.Trim(s.cacheDir, limit)
	}
}

// headFileName returns the name of the cache file that stores the header identified by key.
func headFileName(key ...string) string {
	return digest(append(key, fmt.Sprint(cachedir.Version))...) + ".head" // versions may differ in which files they decompress
}

// loadOrRead returns the content of the cache file at the path file. On a miss, it calls read and saves the result
// with store. If file is "" or saving fails, the result is kept in memory under key until the dataset is closed.
func loadOrRead(ctx context.Context, key, file string, store func(string, []byte) bool, read func() ([]byte, error)) ([]byte, error) {
	unsaved := &sessionOf(ctx).unsavedHeaders
	if content, ok := unsaved.Load(key); ok {
		return slices.Clone(content.([]byte)), nil
	}
	if content, ok := readCacheFile(file); ok {
		return content, nil
	}
	content, err := read()
	if err == nil && !store(file, content) {
		unsaved.Store(key, slices.Clone(content))
	}
	return content, err
}
