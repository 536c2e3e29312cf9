package source

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"os"
	"path"
	"slices"
	"time"

	"github.com/shardfeed/shardfeed/internal/files/atomicdir"
	"github.com/shardfeed/shardfeed/internal/files/cachedir"
	"github.com/shardfeed/shardfeed/internal/files/disk"
	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/remote/redact"
	"github.com/shardfeed/shardfeed/internal/storage/source/internal/remote"
	"github.com/shardfeed/shardfeed/internal/storage/source/web"
)

// listingsDir is the cache subdirectory that holds the metadata needed to open a cached dataset offline: the file
// listing, and the file headers that identify the format.
const listingsDir = "remote-listings"

// cachedFile is the JSON representation of a File in a cached listing. It contains no secrets.
type cachedFile struct {
	File
	Root    string
	Commit  string `json:",omitempty"`
	Unclean bool   `json:",omitempty"`
}

// findAllWithFallback lists the remote files that match each of names, and caches the result on disk. If the server
// is unreachable, it returns the previously cached listing. path is used only in the warning.
func (l *listing) findAllWithFallback(ctx context.Context, path string, names []string) ([][]File, error) {
	return withCachedListing(ctx, path, names, "", func(ctx context.Context) ([][]File, error) {
		found, err := l.findAll(ctx, names)
		l.isCached = err != nil
		return found, err
	})
}

// IsFromCachedListing reports whether the server was unreachable when f was listed.
func (f File) IsFromCachedListing() bool { return f.listing != nil && f.listing.isCached }

// ListCached is like List for a remote path without braces, but returns the cached listing and sends no request.
func ListCached(ctx context.Context, path string) ([]File, error) {
	found, err := withCachedListing(ctx, path, []string{path}, "", func(context.Context) ([][]File, error) { return nil, remote.ErrOffline })
	if err != nil {
		return nil, err
	}
	l := &listing{isCached: true}
	return slices.DeleteFunc(l.merge(ctx, path, found), func(f File) bool { return f.Hidden }), nil
}

// FirstRemoteSibling returns the first of names that exists. They must be in the directory of the remote file f. If the
// server is unreachable, it returns the size and version that it found last. A file that the server refuses to
// describe counts as absent.
func FirstRemoteSibling(ctx context.Context, f File, names []string) (File, error) {
	if f.listing != nil && len(names) == 1 && path.Ext(names[0]) == ".idx" {
		if i, ok := slices.BinarySearchFunc(f.listing.tokenIndexes, File{Name: names[0]}, CompareNames); ok {
			return f.listing.tokenIndexes[i], nil
		} else if isDirListed := f.Root != f.Name; isDirListed {
			return File{}, fs.ErrNotExist
		}
	}
	found, err := withCachedListing(ctx, names[0], names[:1], "sibling", func(ctx context.Context) ([][]File, error) {
		if f.IsFromCachedListing() { // don't wait for the server once more for each file
			return nil, remote.ErrOffline
		}
		for _, name := range names {
			sibling, err := Sibling(ctx, f, path.Base(name))
			if !errors.Is(err, fs.ErrNotExist) && !remote.IsRejected(err) {
				return [][]File{{sibling}}, err
			}
		}
		return [][]File{{{}}}, nil // the absence is cached too
	})
	if err != nil {
		return File{}, err
	} else if found[0][0].Name == "" {
		return File{}, fs.ErrNotExist
	}
	return found[0][0], nil
}

// withCachedListing calls find, which returns a slice of files for each of names, and caches the result under those
// names and purpose. If the server is unreachable, it returns the cached result. path is used only in the warning.
func withCachedListing(ctx context.Context, path string, names []string, purpose string, find func(context.Context) ([][]File, error)) ([][]File, error) {
	var key []string
	for _, name := range names {
		key = append(key, identity(name))
	}
	file := listingsPath(ctx, digest(key...)+purpose+".list")
	info, statErr := os.Stat(file)
	if statErr == nil {
		ctx = remote.WithFallback(ctx)
	}
	found, err := find(ctx)
	if err == nil && !slices.ContainsFunc(found, func(files []File) bool { return files == nil }) { // no file was skipped as lost
		storeListing(file, found)
	}
	if statErr != nil || !remote.IsUnreachable(err) {
		return found, err
	}
	found = loadListing(file, names)
	if found == nil {
		return nil, err
	}
	if !errors.Is(err, remote.ErrOffline) {
		remote.Warnf(ctx, "cannot list %s (using the cached listing from %s instead): %v", redact.Path(path), info.ModTime().Format(time.DateTime), err)
	}
	return found, nil
}

func storeListing(file string, found [][]File) {
	if file == "" {
		return
	}
	stored := make([][]cachedFile, len(found))
	for i, files := range found {
		for _, f := range files {
			stored[i] = append(stored[i], cachedFile{f, f.Root, f.commit, f.hasUncleanKey})
		}
	}
	if text, err := json.Marshal(stored); err == nil {
		writeCacheFile(file, text)
	}
}

// loadListing reads a cached listing from file, and returns one slice of files for each of names. It returns nil if
// the listing is missing or corrupt.
func loadListing(file string, names []string) [][]File {
	var stored [][]cachedFile
	if text, ok := readCacheFile(file); !ok || json.Unmarshal(text, &stored) != nil || len(stored) != len(names) {
		return nil
	}
	found := make([][]File, len(names))
	for i, files := range stored {
		for _, s := range files {
			s.File.Root, s.commit, s.hasUncleanKey = s.Root, s.Commit, s.Unclean
			if web.IsURL(names[i]) {
				s.address = names[i]
			}
			found[i] = append(found[i], s.File)
		}
	}
	return found
}

// listingsPath returns the path of the named file in the cache's listings directory, or "" if caching is disabled.
func listingsPath(ctx context.Context, name string) string {
	if cache := sessionOf(ctx).cacheDir; cache != "" {
		return slashpath.Join(cache, listingsDir, name)
	}
	return ""
}

// writeCacheFile atomically writes a checksum line followed by content to file, and reports whether it succeeded.
// Failure is not treated as an error, because the content can be fetched again and a populated cache may be
// read-only.
func writeCacheFile(file string, content []byte) bool {
	if file == "" {
		return false
	}
	if old, ok := readCacheFile(file); ok && bytes.Equal(old, content) { // the usual case on all ranks but the first
		_ = os.Chtimes(file, time.Time{}, time.Now())
		return true
	}
	dir := slashpath.Dir(file)
	if cachedir.Create(slashpath.Dir(dir)) != nil || os.MkdirAll(dir, 0o777) != nil {
		return false
	}
	text := fmt.Appendf(nil, "%s\n%s", checksumHex(content), content)
	return atomicdir.WriteFile(file, text, atomicdir.FileOptions{Perm: 0o600, Volatile: true}) == nil
}

// readCacheFile returns the content written by writeCacheFile. ok is false if the file is missing or corrupt.
func readCacheFile(file string) (content []byte, ok bool) {
	text, err := disk.ReadFile(file)
	sum, content, _ := bytes.Cut(text, []byte("\n"))
	return content, err == nil && string(sum) == checksumHex(content)
}

func checksumHex(content []byte) string { return fmt.Sprintf("%08x", crc32.ChecksumIEEE(content)) }
