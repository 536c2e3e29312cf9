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

// Head returns the first bytes of a file, which read reads. It stores those of a remote or mounted file,
// and doesn't call read again until the file changes.
func Head(ctx context.Context, f File, read func() ([]byte, error)) ([]byte, error) {
	if f.uploaded() { // whose tag is unknown
		return read()
	}
	if IsRemote(f.Name) {
		// It is stored with the listings, which aren't evicted, since decoded data needs both to open offline.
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

// Remember returns some bytes that opening a mounted file needs, and calls read only once for each version of the file.
// what tells them from its other bytes. They must depend on nothing but this file, so that each start can apply its
// options and look for companions anew. If the mount doesn't know the file's time, they are kept only until Release.
func Remember(ctx context.Context, what, name string, mount storage.Mount, v storage.Version, read func() ([]byte, error)) ([]byte, error) {
	key := headName(what, cachedir.Absolute(name), fmt.Sprint(v.Size, v.Modified, v.Changed)) // a remount changes the inode
	s := settingsOf(ctx)
	root := s.cache
	if root == "" || isPlaceholderTime(ctx, name, mount, time.Unix(0, v.Modified)) {
		return recall(ctx, key, "", save, read)
	}
	settled := func() ([]byte, error) {
		select {
		case <-time.After(v.Unsettled()): // or the next start couldn't tell a rewritten file from this one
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

// TrimCache evicts unused entries until the cache is within a size limit, if Remember has added to it since the last
// call. Headers are too small to reserve their space one by one. limit is shards.Options.CacheSize.
func TrimCache(ctx context.Context, limit int64) {
	if s := settingsOf(ctx); s.storedHeaders.Swap(false) {
		cachedir.Trim(s.cache, limit)
	}
}

// headName returns the name of the file that stores some bytes under a key.
func headName(key ...string) string {
	return digest(append(key, fmt.Sprint(cachedir.Version))...) + ".head" // another version may decompress other files
}

// recall returns the bytes that are stored in a file of the cache, or else stores the result of read there. If file is
// "" or the cache isn't writable, they stay in memory under their name while the data set is open.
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
