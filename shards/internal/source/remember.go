package source

import (
	"context"
	"fmt"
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
		return recall(ctx, read, f.Name, fmt.Sprint(f.Size), f.Version())
	}
	requests := inflight.Of(ctx)
	info, err := requests.Stat(ctx, f.Name)
	if err != nil || !requests.Mount(info).Remote {
		return read()
	}
	return Remember(ctx, "head", f.Name, storage.VersionOf(info), read)
}

// Remember returns some bytes that opening a mounted file needs, and calls read only once for each version of the file.
// what tells them from its other bytes. They must depend on nothing but this file, so that each start can apply its
// options and look for companions anew.
func Remember(ctx context.Context, what, name string, v storage.Version, read func() ([]byte, error)) ([]byte, error) {
	settled := func() ([]byte, error) {
		select {
		case <-time.After(v.Unsettled()): // or the next start couldn't tell a rewritten file from this one
			return read()
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		}
	}
	return recall(ctx, settled, what, cachedir.Absolute(name), fmt.Sprint(v.Size, v.Modified, v.Changed)) // a remount changes the inode
}

// recall returns the bytes that the cache has under a key, or else stores the result of read. If the cache isn't
// writable, they stay in memory while the data set is open.
func recall(ctx context.Context, read func() ([]byte, error), key ...string) ([]byte, error) {
	name := digest(append(key, fmt.Sprint(cachedir.Version))...) + ".head" // another version may decompress other files
	unsaved := &settingsOf(ctx).unsaved
	if content, ok := unsaved.Load(name); ok {
		return slices.Clone(content.([]byte)), nil
	}
	if content, ok := load(storedAt(ctx, name)); ok {
		return content, nil
	}
	content, err := read()
	if err == nil && !save(storedAt(ctx, name), content) {
		unsaved.Store(name, slices.Clone(content))
	}
	return content, err
}
