package ipcfile

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/files/disk"
	"github.com/shardfeed/shardfeed/internal/files/inflight"
	"github.com/shardfeed/shardfeed/internal/files/mmap"
	"github.com/shardfeed/shardfeed/internal/files/slashpath"
)

const rewrittenMessage = "the file was truncated, replaced or touched after it was opened; "

var (
	errRewrittenOnDisk = errors.New(rewrittenMessage + "open the dataset again; " +
		"to update a file that is in use, write a temporary file and rename it")
	errRewrittenOnMount = errors.New(rewrittenMessage + "files on a mounted file system must not change during a run; " +
		"open the dataset again, and if the error persists, run touch on the file so that the change is detected")
)

// rewrittenError returns the error to report when the file has changed after it was opened. The advice is different
// for remote mounts, because a server may discard a replaced file even while it is open.
func (s *File) rewrittenError() error {
	if s.dataMapping().Mount.Remote {
		return errRewrittenOnMount
	}
	return errRewrittenOnDisk
}

// Retry calls read, and calls it again if it failed because of a stale memory mapping. A mapping holds a file handle,
// which becomes invalid when the file system reconnects or is remounted. Retry remaps each affected file at most
// once, provided that its size and modification time are unchanged.
//
// read must identify the failing file by wrapping its error with WrapError or WrapBatchError. The files must stay
// open until Retry returns.
func Retry(ctx context.Context, requests *inflight.Limiter, read func() error) error {
	var tried []*File
	for {
		err := read()
		e, ok := errors.AsType[*Error](err)
		if !ok || e.openFile == nil {
			return err
		}
		file := e.openFile
		if !fault.IsTransient(err) || slices.Contains(tried, file) {
			return err
		}
		m := file.dataMapping()
		stale := file.staleErr.Load()
		wasRewritten := stale != nil && *stale == file.rewrittenError()
		if !m.Mount.Remote || wasRewritten {
			return err
		}
		if requests.Do(ctx, m.Name, 0, m.reconnect) != nil {
			return err
		}
		file.staleErr.CompareAndSwap(stale, nil)
		tried = append(tried, file)
	}
}

// Recheck checks whether the file at path has changed since it was mapped. If the file was rewritten, Intact returns
// false from then on. If its storage is failing, Intact returns false until a later Recheck succeeds.
//
// Writes to a file are visible through its mapping, so rewriting it in place would mix old and new rows. Deleting or
// replacing the file normally leaves the mapping unchanged, but a mounted bucket may start serving the new file.
func (s *File) Recheck(path string) {
	if stale := s.staleErr.Load(); stale != nil && *stale == s.rewrittenError() {
		return // restoring a valid file under the same name does not repair the mapping
	}
	info, err := os.Stat(path)
	if err == nil && s.file.hasChanged(info) {
		isSameInode := disk.VersionOf(info).Inode == s.Version().Inode
		if isSameInode || disk.Shared(slashpath.Dir(path)) {
			err = s.rewrittenError()
		}
	}
	if err == s.rewrittenError() || fault.IsTransient(err) {
		s.staleErr.Store(&err)
	} else if err == nil {
		s.staleErr.Store(nil)
	}
}

// FaultError returns an error that explains the memory fault at addr. If addr is 0, it explains why Intact returned
// false. The error is marked as transient so that no row is skipped: the failure is not caused by a bad row.
func (s *File) FaultError(addr uintptr) error {
	if stale := s.staleErr.Load(); stale != nil {
		return fault.MarkTransient(*stale)
	}
	name, data := s.Name, s.Data
	if mmap.Contains(s.original.Bytes(), addr) {
		name, data = s.originalInfo.Name, s.original.Bytes()
	}
	if !mmap.Contains(data, addr) {
		return fault.MarkTransient(s.rewrittenError())
	}
	f, err := os.Open(name) // a memory fault carries no errno, so read the same byte to get one
	if err == nil {
		defer f.Close()
		_, err = f.ReadAt(make([]byte, 1), int64(addr-mmap.Address(data)))
	}
	if err == io.EOF {
		err = s.rewrittenError()
	} else if !fault.IsTransient(err) {
		err = fmt.Errorf("cannot read the memory-mapped file: either the storage failed, or the file was modified: %w",
			s.rewrittenError())
	}
	return fault.MarkTransient(err)
}
