package cache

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
	"path/filepath"
	"sync"

	"github.com/shardfeed/shardfeed/internal/files/atomicdir"
	"github.com/shardfeed/shardfeed/internal/files/cachedir"
	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// downloads keeps remote files as they are, in an entry of their own. JSON with objects or nulls is
// decoded once for whole values and once for flat columns, and the second decoding reads these files.
// The copies of a bucket mount's files are downloads too: see bucket.go.
// They only save time, so they may be evicted, and most errors are ignored.
type downloads struct {
	dir   string
	claim func() error

	account func() (*cachedir.Account, error)
	opened  bool // whether account was called
}

const downloadName = "download"

// newDownloads returns the downloads of some files, or nil if they need none. Call close.
func newDownloads(in input, opts Options) *downloads {
	if !in.remote() || !in.format.OnlyJSONNests || !in.hasJSON {
		return nil
	}
	k := downloadsOf(in.path, in.files, opts)
	if k == nil {
		return nil
	}
	if _, err := os.Stat(k.dir); err == nil {
		_, _ = k.account() // so that the scan doesn't evict what it is about to read
	} else if !opts.KeepDownloads {
		return nil
	}
	return k
}

// downloadsOf returns the entry for a listing, or nil if there is no cache.
func downloadsOf(path string, files []source.File, opts Options) *downloads {
	root, rootErr := cachedir.Root(opts.Dir)
	listing, local, err := Digest(files)
	if rootErr != nil || err != nil { // newDataset reports it
		return nil
	}
	k := &downloads{dir: filepath.Join(root, "downloads-"+listing[:16])}
	k.claim = func() error { return cachedir.Record(k.dir, cachedir.Absolute(path), listing, local) }
	k.account = sync.OnceValues(func() (*cachedir.Account, error) {
		k.opened = true
		return cachedir.OpenAccount(k.dir, opts.Size)
	})
	return k
}

// numberOf returns the number of a file's chunk, which is a hash of its name and version.
func numberOf(f source.File) string {
	sum := sha256.Sum256(fmt.Append(nil, cachedir.Absolute(f.Name), " ", f.Size, " ", f.Version()))
	return fmt.Sprintf("%020d", binary.BigEndian.Uint64(sum[:]))
}

func (k *downloads) fileDir(f source.File) string { return filepath.Join(k.dir, numberOf(f), "shards") }

// open implements source.Stored.
func (k *downloads) open(ctx context.Context, f source.File) *os.File {
	if cachedir.Check(ctx, k.fileDir(f)) != nil {
		return nil
	}
	file, _ := os.Open(filepath.Join(k.fileDir(f), downloadName)) // it may just have been evicted
	return file
}

// keep downloads a file, once for all processes, if the cache has room. It returns only the errors of the server.
func (k *downloads) keep(ctx context.Context, f source.File) error {
	dir := k.fileDir(f)
	account, err := k.account()
	if err != nil {
		return nil
	}
	lock := cachedir.Lock{Dir: filepath.Join(k.dir, "lock-"+numberOf(f)), CreateParent: k.claim}
	_ = cachedir.Ensure(ctx, lock, func() error { return cachedir.Check(ctx, dir) }, func(error) error {
		if cachedir.RemoveChunk(dir) != nil {
			return nil
		}
		if settle, ok := account.Try(dir, f.Size); ok {
			defer settle()
			err = download(ctx, f, dir)
		}
		return nil
	})
	if _, local := errors.AsType[*fs.PathError](err); local || errors.Is(err, source.ErrDecoded) || errors.Is(err, context.Canceled) {
		return nil // decoding asks the server itself
	}
	return err
}

// download stores a file in a new, sealed directory.
func download(ctx context.Context, f source.File, dir string) error {
	if os.MkdirAll(filepath.Dir(dir), 0o777) != nil {
		return nil
	}
	temp, err := atomicdir.New(dir)
	if err != nil {
		return nil
	}
	defer temp.Remove() // it is gone after Rename
	temp.Volatile = true
	from, err := source.OpenSequential(ctx, f)
	if err != nil {
		return err
	}
	defer from.Close()
	to, err := os.Create(filepath.Join(temp.Name, downloadName))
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

// close lets others evict the files. It removes them if no later decoding can need them.
func (k *downloads) close(a planAttempt) {
	if !k.opened {
		return
	}
	if account, err := k.account(); err == nil {
		account.Close()
	}
	if a.err != nil || a.wanted != nil || a.opts.Read.Whole && !a.meta.Flat || !allChunks(a.dir, a.meta.Chunks, cachedir.Exists) {
		return
	}
	if account, err := cachedir.OpenAccount(a.dir, a.opts.Size); err == nil {
		account.Retire(k.dir)
		account.Close()
	}
}
