// Package filecopy keeps verbatim copies of source files in the cache, where all processes on a machine share them.
//
// Copies have two uses. First, a bucket mount (an object store mounted as a file system) fetches megabytes for each
// random read, so memory-mapped files are copied when their first row is needed (mount.go). Second, package cache
// keeps remote JSON files that it has to decode twice.
//
// Copies are only an optimization. They may be evicted, and most errors are ignored, because the caller can read the
// original instead.
package filecopy

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"os"
	"sync"

	"github.com/shardfeed/shardfeed/internal/files/atomicdir"
	"github.com/shardfeed/shardfeed/internal/files/cachedir"
	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// Entry is a cache entry that holds copies of one dataset's source files.
type Entry struct {
	dir       string
	limit     int64 // cache size limit
	createDir func() error

	account       func() (*cachedir.Account, error)
	accountOpened bool // whether the account function has been called
}

const downloadName = "download"

// New returns the entry for copies of files, or nil if the cache is unavailable. path is the dataset path specified
// by the user. cache and limit correspond to shards.Options.Cache and CacheSize. The caller must close the entry.
func New(path string, files []source.File, cache string, limit int64) *Entry {
	root, rootErr := cachedir.Root(cache)
	listing, local, err := source.Digest(files)
	if rootErr != nil || err != nil { // the error is reported later, by decoding
		return nil
	}
	e := &Entry{dir: slashpath.Join(root, "downloads-"+listing[:16]), limit: limit}
	e.createDir = func() error { return cachedir.RecordEvictable(e.dir, cachedir.Absolute(path), local) }
	e.account = sync.OnceValues(func() (*cachedir.Account, error) {
		e.accountOpened = true
		return cachedir.OpenAccount(e.dir, limit)
	})
	return e
}

// Protect keeps the entry from being evicted as a whole until Close is called. It returns false if the entry does not
// exist.
func (e *Entry) Protect() bool {
	if _, err := os.Stat(e.dir); err != nil {
		return false
	}
	_, _ = e.account()
	return true
}

// fileID returns the name of the subdirectory for the copy of f: a decimal hash of the file's name, size and version.
func fileID(f source.File) string {
	sum := sha256.Sum256(fmt.Append(nil, cachedir.Absolute(f.Name), " ", f.Size, " ", f.Version()))
	return fmt.Sprintf("%020d", binary.BigEndian.Uint64(sum[:]))
}

func (e *Entry) fileDir(f source.File) string { return slashpath.Join(e.dir, fileID(f), "shards") }

// Open implements source.CopyOpener.
func (e *Entry) Open(ctx context.Context, f source.File) *os.File {
	if cachedir.Check(ctx, e.fileDir(f)) != nil {
		return nil
	}
	file, _ := os.Open(slashpath.Join(e.fileDir(f), downloadName)) // it may just have been evicted
	return file
}

// Fetch copies f into the cache if there is enough disk space. Only one process makes the copy. Fetch returns errors
// from the remote server, but ignores local ones.
func (e *Entry) Fetch(ctx context.Context, f source.File) error {
	dir := e.fileDir(f)
	account, err := e.account()
	if err != nil {
		return nil
	}
	lock := cachedir.Lock{Dir: slashpath.Join(e.dir, "lock-"+fileID(f)), CreateParent: e.createDir}
	_ = cachedir.Ensure(ctx, lock, func() error { return cachedir.Check(ctx, dir) }, func(error) error {
		if cachedir.RemoveChunk(dir) != nil {
			return nil
		}
		if settle, ok := account.ReserveOptional(dir, f.Size); ok {
			defer settle()
			err = download(ctx, f, dir)
		}
		return nil
	})
	if _, local := errors.AsType[*fs.PathError](err); local || errors.Is(err, source.ErrDecompressed) || errors.Is(err, context.Canceled) {
		return nil // decoding falls back to reading the original
	}
	return err
}

// download copies f into the new directory dir, along with its checksum.
func download(ctx context.Context, f source.File, dir string) error {
	if os.MkdirAll(slashpath.Dir(dir), 0o777) != nil {
		return nil
	}
	temp, err := atomicdir.New(dir)
	if err != nil {
		return nil
	}
	defer temp.Remove() // no-op after Rename
	temp.Volatile = true
	from, err := source.OpenSequential(ctx, f)
	if err != nil {
		return err
	}
	defer from.Close()
	to, err := os.Create(slashpath.Join(temp.Name, downloadName))
	if err != nil {
		return nil
	}
	sum := crc32.New(crc32.MakeTable(crc32.Castagnoli))
	_, err = io.CopyBuffer(io.MultiWriter(to, sum), from, make([]byte, 256<<10))
	known := map[string]string{downloadName: fmt.Sprintf("%08x", sum.Sum32())}
	if to.Close() == nil && err == nil && cachedir.Seal(temp.Name, known) == nil {
		_ = temp.Rename(dir) // another process may have been faster
	}
	return err
}

// Close lets other processes evict the copies. It reports whether the entry was protected or written to.
func (e *Entry) Close() (wasUsed bool) {
	if !e.accountOpened {
		return false
	}
	if account, err := e.account(); err == nil {
		account.Close()
	}
	return true
}

// RemoveIfUnused removes the copies, unless some process has the entry open.
func (e *Entry) RemoveIfUnused() {
	// Use a different name, because opening an account for the entry itself would mark it as in use.
	if account, err := cachedir.OpenAccount(e.dir+"-removal", e.limit); err == nil {
		account.Retire(e.dir)
		account.Close()
	}
}
