package cache

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"sync"

	"github.com/shardfeed/shardfeed/internal/files/atomicdir"
	"github.com/shardfeed/shardfeed/internal/files/cachedir"
	"github.com/shardfeed/shardfeed/shards/internal/scanlog"
	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// downloads keeps remote files as they are, in an entry of their own. JSON with objects or nulls is
// decoded once for whole values and once for flat columns, and the second decoding reads these files.
// They only save time, so they may be evicted, and most errors are ignored.
type downloads struct {
	dir     string
	claim   func() error
	files   []source.File
	numbers func() map[string]int // of the files, by name and version

	account func() (*cachedir.Account, error)
	opened  bool     // whether account was called
	started sync.Map // a func() error for each number, which downloads the file once
}

const downloadName = "download"

// newDownloads returns the downloads of some files, or nil if they need none. Call close.
func newDownloads(in input, opts Options) *downloads {
	if !in.remote() || !in.format.OnlyJSONNests || !in.hasJSON {
		return nil
	}
	root, rootErr := cachedir.Root(opts.Dir)
	listing, _, err := Digest(in.files)
	if rootErr != nil || err != nil { // newDataset reports it
		return nil
	}
	k := &downloads{dir: filepath.Join(root, "downloads-"+scanlog.Key(in.where(), listing)[:16]), files: in.files}
	_, missing := os.Stat(k.dir)
	if missing != nil && !opts.KeepDownloads {
		return nil
	}
	k.claim = func() error { return cachedir.Record(k.dir, in.path, listing, nil) }
	k.numbers = sync.OnceValue(func() map[string]int {
		numbers := make(map[string]int, len(k.files))
		for i, f := range k.files {
			numbers[versionedName(f)] = i
		}
		return numbers
	})
	k.account = sync.OnceValues(func() (*cachedir.Account, error) {
		k.opened = true
		return cachedir.OpenAccount(k.dir, opts.Size)
	})
	if missing == nil {
		_, _ = k.account() // so that the scan doesn't evict what it is about to read
	}
	return k
}

func versionedName(f source.File) string { return fmt.Sprint(f.Name, " ", f.Size, " ", f.Version()) }

func (k *downloads) fileDir(i int) string { return filepath.Join(k.dir, fmt.Sprintf("%05d/shards", i)) }

// serve returns a context in which the kept files are read in place of the remote ones.
func (k *downloads) serve(ctx context.Context) context.Context {
	return source.WithStored(ctx, func(f source.File) *os.File {
		i, ok := k.numbers()[versionedName(f)]
		if !ok || cachedir.Check(ctx, k.fileDir(i)) != nil {
			return nil
		}
		file, _ := os.Open(filepath.Join(k.fileDir(i), downloadName)) // it may just have been evicted
		return file
	})
}

// keep downloads file i, if the cache has room. It returns only the errors of the server.
func (k *downloads) keep(ctx context.Context, i int) error {
	once, _ := k.started.LoadOrStore(i, sync.OnceValue(func() error {
		dir := k.fileDir(i)
		account, err := k.account()
		if err != nil || cachedir.Exists(dir) || k.claim() != nil || cachedir.RemoveChunk(dir) != nil {
			return nil
		}
		settle, ok := account.Try(dir, k.files[i].Size)
		if !ok {
			return nil
		}
		defer settle()
		return download(ctx, k.files[i], dir)
	}))
	err := once.(func() error)()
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
	_, err = io.Copy(to, from)
	if to.Close() == nil && err == nil && cachedir.Seal(temp.Name, nil) == nil {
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
