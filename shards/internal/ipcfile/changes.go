package ipcfile

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/files/disk"
	"github.com/shardfeed/shardfeed/internal/files/mmap"
)

var errRewritten = errors.New("the file was cut short or replaced after it was opened, or was touched: open the data again, and write new files under another name and rename them")

// Recheck checks whether the file at path has changed since it was mapped. If it was rewritten, Intact
// is false from then on. If its storage fails, Intact is false until a later Recheck passes.
//
// A mapping shows what is written to its file, so a rewrite in place would mix old rows with new ones. A file that was
// deleted or replaced keeps its old rows. A mounted bucket may serve the new file in its place, though.
func (s *File) Recheck(path string) {
	if stale := s.stale.Load(); stale != nil && *stale == errRewritten {
		return // a good file under the same name doesn't repair the mapping
	}
	info, err := os.Stat(path)
	if err == nil {
		now, then := disk.VersionOf(info), s.Version()
		differs := now.Size != then.Size || now.Modified != then.Modified
		if differs && (now.Inode == then.Inode || disk.Shared(filepath.Dir(path))) {
			err = errRewritten
		}
	}
	if err == errRewritten || fault.IsPassing(err) {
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
		return fault.MarkPassing(errRewritten)
	}
	f, err := os.Open(name) // a fault has no error number, and a read of the same byte has
	if err == nil {
		defer f.Close()
		_, err = f.ReadAt(make([]byte, 1), int64(addr-mmap.Address(data)))
	}
	if err == io.EOF {
		err = errRewritten
	} else if !fault.IsPassing(err) {
		err = fmt.Errorf("its storage has failed, or %w", errRewritten)
	}
	return fault.MarkPassing(err)
}
