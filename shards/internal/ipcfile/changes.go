package ipcfile

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/files/disk"
	"github.com/shardfeed/shardfeed/internal/files/inflight"
	"github.com/shardfeed/shardfeed/internal/files/mmap"
)

const rewritten = "the file was truncated, replaced or touched after it was opened; "

var (
	errRewrittenOnDisk = errors.New(rewritten + "open the dataset again; " +
		"to update a file that is in use, write a temporary file and rename it")
	errRewrittenOnMount = errors.New(rewritten + "files on a mounted file system must not change during a run; " +
		"open the dataset again, and if the error persists, run touch on the file so that the change is detected")
)

// errRewritten returns the error for a file that has changed. A server may drop a replaced file although it is open.
func (s *File) errRewritten() error {
	if s.data().Mount.Remote {
		return errRewrittenOnMount
	}
	return errRewrittenOnDisk
}

// Retry calls read until it no longer fails on a dead mapping. A mapping keeps its handle of the file, and that dies if
// the mount reconnects or is mounted again. Retry maps each such file again, once, if it has the same size and time.
// read must name the file with Err or BatchErr, and the files must stay open meanwhile.
func Retry(ctx context.Context, requests *inflight.Limiter, read func() error) error {
	var tried []*File
	for {
		err := read()
		e, ok := errors.AsType[*Error](err)
		if !ok || e.from == nil || !fault.IsPassing(err) || slices.Contains(tried, e.from) {
			return err
		}
		file := e.from
		m := file.data()
		stale := file.stale.Load()
		if !m.Mount.Remote || stale != nil && *stale == file.errRewritten() || requests.Do(ctx, m.Name, 0, m.reconnect) != nil {
			return err
		}
		file.stale.CompareAndSwap(stale, nil)
		tried = append(tried, file)
	}
}

// Recheck checks whether the file at path has changed since it was mapped. If it was rewritten, Intact
// is false from then on. If its storage fails, Intact is false until a later Recheck passes.
//
// A mapping shows what is written to its file, so a rewrite in place would mix old rows with new ones. A file that was
// deleted or replaced keeps its old rows. A mounted bucket may serve the new file in its place, though.
func (s *File) Recheck(path string) {
	if stale := s.stale.Load(); stale != nil && *stale == s.errRewritten() {
		return // a good file under the same name doesn't repair the mapping
	}
	info, err := os.Stat(path)
	if err == nil && s.file.differs(info) && (disk.VersionOf(info).Inode == s.Version().Inode || disk.Shared(filepath.Dir(path))) {
		err = s.errRewritten()
	}
	if err == s.errRewritten() || fault.IsPassing(err) {
		s.stale.Store(&err)
	} else if err == nil {
		s.stale.Store(nil)
	}
}

// WhyUnreadable returns the cause of a page fault at an address, or of a false Intact if that is 0. No row is to blame, so
// none may be skipped.
func (s *File) WhyUnreadable(addr uintptr) error {
	if stale := s.stale.Load(); stale != nil {
		return fault.MarkPassing(*stale)
	}
	name, data := s.Name, s.Data
	if mmap.Contains(s.original.Bytes(), addr) {
		name, data = s.from.Name, s.original.Bytes()
	}
	if !mmap.Contains(data, addr) {
		return fault.MarkPassing(s.errRewritten())
	}
	f, err := os.Open(name) // a fault has no error number, and a read of the same byte has
	if err == nil {
		defer f.Close()
		_, err = f.ReadAt(make([]byte, 1), int64(addr-mmap.Address(data)))
	}
	if err == io.EOF {
		err = s.errRewritten()
	} else if !fault.IsPassing(err) {
		err = fmt.Errorf("cannot read the memory-mapped file: either the storage failed, or the file was modified: %w",
			s.errRewritten())
	}
	return fault.MarkPassing(err)
}
