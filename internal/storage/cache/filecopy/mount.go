package filecopy

import (
	"context"
	"os"

	"golang.org/x/sync/semaphore"

	"github.com/shardfeed/shardfeed/internal/files/cachedir"
	"github.com/shardfeed/shardfeed/internal/storage/source"
	"github.com/shardfeed/shardfeed/internal/storage/source/progress"
)

// CopyOnDemand returns a function that opens the cached copy of a mounted file, creating the copy if necessary. It
// returns nil if totalBytes, the size of all files, does not fit in the cache. The copies are protected from eviction
// until Close. The originals are read with ctx, which must not itself redirect reads to copies.
func (e *Entry) CopyOnDemand(ctx context.Context, totalBytes int64) source.CopyOpener {
	account, err := e.account()
	if err != nil {
		return nil
	}
	if !account.HasSpaceFor(account.KeepWhole(totalBytes)) {
		account.Close()
		return nil
	}
	cachedir.Touch(e.dir)
	slots := semaphore.NewWeighted(source.MaxParallelCopies)
	return func(readerCtx context.Context, f source.File) *os.File {
		if file := e.Open(readerCtx, f); file != nil {
			return file
		}
		copyCtx, cancel := context.WithCancel(ctx) // using the reader's context would call this function recursively
		defer cancel()
		defer context.AfterFunc(readerCtx, cancel)()
		if slots.Acquire(copyCtx, 1) != nil {
			return nil
		}
		defer slots.Release(1)
		copyCtx, end := progress.StartTask(copyCtx, f.Size)
		defer end()
		_ = e.Fetch(copyCtx, f) // reading the original reports the error
		return e.Open(readerCtx, f)
	}
}
