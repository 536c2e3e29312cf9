package source

import (
	"bytes"
	"context"
	"errors"
	"io"
	"os"
	"sync"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	storage "github.com/shardfeed/shardfeed/internal/files/disk"
	"github.com/shardfeed/shardfeed/internal/files/inflight"
	"github.com/shardfeed/shardfeed/internal/storage/source/internal/remote"
)

const (
	headBytes  = 4096 // number of leading bytes cached for a file on a network mount
	magicBytes = 4    // length of the magic number that identifies a compressed file
)

// diskFile reads a file from the local file system. On a network mount, it opens the file lazily: the cached header
// may satisfy all reads, and on a mounted object store, the best handle to reuse depends on the read offset.
type diskFile struct {
	ctx     context.Context
	limiter *inflight.Limiter
	listed  File // the file's metadata at the time it was listed
	version storage.Version
	mount   storage.Mount

	mu     sync.Mutex
	handle *handle // nil until the file is open
	closed bool
}

// handle is an open file.
type handle struct {
	*os.File
	content              []byte // the whole file, if it was read to check for a pointer
	isCopy               bool   // whether File is a locally cached copy; see WithMountCopies
	disableReadAheadOnce sync.Once
	downloadState        // used only on a mounted object store
}

func (diskBackend) open(ctx context.Context, f File) (Reader, error) {
	if f.isAnnexLink() {
		return nil, f.annexLinkError()
	}
	r := &diskFile{ctx: ctx, limiter: inflight.FromContext(ctx), listed: f}
	err := r.limiter.Do(ctx, f.Name, 0, func() error {
		info, err := os.Stat(f.Name) // stat first, because opening a pipe could block forever
		if err != nil {
			return err
		}
		r.version = storage.VersionOf(info)
		r.mount = r.limiter.Mount(info)
		if err := f.checkUnchanged(info); err != nil || r.mount.Remote {
			return err
		}
		return r.open()
	})
	if err != nil {
		return nil, err
	}
	return r, nil
}

func (f *diskFile) open() error {
	file, err := os.Open(f.listed.Name)
	if err != nil {
		return err
	}
	content, err := readIfPointerSized(file, f.listed)
	if err != nil {
		return errors.Join(err, file.Close())
	}
	if f.mount.Copy { // the mount already prefetches, and kernel read-ahead requests would arrive out of order
		stopReadAhead(file)
	}
	f.handle = &handle{File: file, content: content}
	return nil
}

// handleAt returns a handle for reading at offset off, opening the file if necessary. To retry a read, pass the
// handle that failed, so that it is closed and replaced; otherwise pass nil.
func (f *diskFile) handleAt(off int64, failed *handle) (*handle, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	switch {
	case f.closed:
		return nil, os.ErrClosed
	case f.handle != nil && f.handle != failed:
		return f.handle, nil
	case failed != nil:
		failed.Close()
		f.handle = nil
	case f.mount.Bucket:
		f.handle = f.reuseHandle(off)
		if f.handle != nil {
			return f.handle, nil
		}
	}
	err := f.limiter.Do(f.ctx, f.listed.Name, 0, f.open)
	return f.handle, err
}

func (f *diskFile) Close() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	h := f.handle
	f.handle = nil
	f.closed = true
	if h == nil || f.mount.Bucket && f.keepOpen(h) {
		return nil
	}
	return h.Close()
}

// cachedHeadLen returns how many leading bytes of the file ReadAt may serve from the header cache. While rows are
// being decoded, only the magic number may come from that cache.
func (f *diskFile) cachedHeadLen() int64 {
	switch {
	case !f.mount.Remote:
		return 0
	case readModeOf(f.ctx) == modePeek:
		return headBytes
	}
	return min(magicBytes, f.listed.Size-1)
}

func (f *diskFile) ReadAt(b []byte, off int64) (int, error) {
	if f.ctx.Err() != nil {
		return 0, context.Cause(f.ctx)
	}
	if len(b) == 0 || off+int64(len(b)) > f.cachedHeadLen() {
		return f.readUncached(b, off)
	}
	head, err := CachedMetadata(f.ctx, "raw head", f.listed.Name, f.mount, f.version, func() ([]byte, error) {
		head := make([]byte, min(headBytes, f.listed.Size))
		_, err := f.readUncached(head, 0)
		return head, err
	})
	if err != nil {
		return 0, err
	}
	return bytes.NewReader(head).ReadAt(b, off)
}

// readUncached reads from the file system, bypassing the header cache. On a network mount, it retries with a new
// handle, because a reconnect invalidates open handles.
func (f *diskFile) readUncached(b []byte, off int64) (n int, err error) {
	var h *handle
	attempts := 0
	mayBeReconnecting := func(err error) bool {
		isFinal := err == io.EOF || errors.Is(err, remote.ErrChanged)
		if !f.mount.Remote || isFinal {
			return false
		}
		if attempts == 1 { // a stale handle can fail with any error
			return true
		}
		return fault.IsTransient(err) && f.ctx.Err() == nil
	}
	err = retryOnReconnect(mayBeReconnecting, func() (err error) {
		attempts++
		if h, err = f.handleAt(off, h); err != nil {
			return err
		}
		return f.limiter.Do(f.ctx, f.listed.Name, len(b), func() error {
			n, err = f.read(h, b, off)
			return err
		})
	})
	return n, reportFailure(f.ctx, f.listed.Name, err)
}

func (f *diskFile) read(h *handle, b []byte, off int64) (int, error) {
	readAt := h.ReadAt
	if h.content != nil && len(b) > 0 {
		readAt = bytes.NewReader(h.content).ReadAt
	} else if f.mount.Bucket && !h.isCopy {
		readAt = h.readFromBucket
	}
	n, err := readAt(b, off)
	remote.CounterOf(f.ctx).Add(int64(n))
	if err != nil && err != io.EOF || h.isCopy {
		return n, err
	}
	// The data is valid only if the file is still unchanged after the read.
	info, statErr := h.Stat()
	if statErr == nil {
		statErr = f.listed.checkUnchanged(info)
	}
	if statErr != nil {
		return 0, statErr
	}
	return n, err
}
