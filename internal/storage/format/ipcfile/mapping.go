package ipcfile

import (
	"cmp"
	"context"
	"fmt"
	"io/fs"
	"os"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/shardfeed/shardfeed/internal/files/cachedir"
	"github.com/shardfeed/shardfeed/internal/files/disk"
	"github.com/shardfeed/shardfeed/internal/files/inflight"
	"github.com/shardfeed/shardfeed/internal/files/mmap"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// mapping is a memory-mapped data file or cache file. Its address stays fixed while it is open, but the backing file
// can be swapped, either for a new handle after a reconnect or for a copy on local disk. The zero value maps nothing.
type mapping struct {
	*mmap.File
	inflight.Mapped
	path string // absolute, in case the working directory changes; set only for remote mounts

	wantsReadAhead atomic.Bool // whether kernel read-ahead was requested
	isRandomAccess atomic.Bool // whether random access is expected, which disables read-ahead

	needsCopy    atomic.Bool // whether the file still has to be replaced with a local copy
	isCopy       atomic.Bool
	failedCopies atomic.Int64
	nextCopyTime atomic.Int64 // earliest time to retry a failed copy, in Unix nanoseconds
}

// A failed copy is first retried on the next read. Further retries use exponential backoff between these limits.
const (
	minCopyDelay = time.Second
	maxCopyDelay = 5 * time.Minute
)

// open memory-maps the named file. If space is not nil, the file is mapped into that reserved address range.
func (m *mapping) open(requests *inflight.Limiter, name string, space *mmap.Space) error {
	f, info, err := openRegular(name)
	if err != nil {
		return fmt.Errorf("shards: %w", err)
	}
	defer f.Close() // the mapping outlives the file descriptor
	mapFile := mmap.Map
	if space != nil {
		mapFile = space.Map
	}
	if m.File, err = mapFile(f); err != nil {
		return fmt.Errorf("shards: %w", err)
	}
	m.Mapped = inflight.Mapped{Name: name, Data: m.Bytes(), Mount: requests.Mount(info)}
	if m.Mount.Remote {
		m.path = cachedir.Absolute(name)
	}
	m.needsCopy.Store(m.Mount.Copy && space == nil) // a Space would remap the original instead of the copy
	return nil
}

func openRegular(name string) (*os.File, fs.FileInfo, error) {
	info, err := os.Stat(name) // opening a pipe could block forever
	if err != nil {
		return nil, nil, err
	}
	if !disk.IsFile(info) {
		return nil, nil, fmt.Errorf("%s is not a regular file", name)
	}
	f, err := disk.Open(name)
	return f, info, err
}

// hasChanged reports whether the size or modification time in info differs from when the file was mapped.
func (m *mapping) hasChanged(info fs.FileInfo) bool {
	now, then := disk.VersionOf(info), m.Version()
	return now.Size != then.Size || now.Modified != then.Modified
}

// applyReadAhead enables kernel read-ahead for the mapping if it was requested and random access is not expected.
// Otherwise it disables read-ahead.
func (m *mapping) applyReadAhead() {
	mmap.ReadAhead(m.Data, m.wantsReadAhead.Load() && !m.isRandomAccess.Load())
}

// reconnect reopens and remaps the file to replace a stale file handle. It returns mmap.ErrChanged if the file has
// been modified.
func (m *mapping) reconnect() error {
	f, _, err := openRegular(m.path)
	if err != nil {
		return err
	}
	defer f.Close()
	if info, err := f.Stat(); err != nil || m.hasChanged(info) { // the stat before opening may have been cached
		return cmp.Or(err, mmap.ErrChanged)
	}
	if m.isCopy.Load() {
		return nil
	}
	defer m.applyReadAhead()
	return m.Remap(f)
}

// dataMapping returns the mapping that may be on a remote mount. If s is a cache file that references a source file,
// that is the source file's mapping. Otherwise it is the mapping of s itself.
func (s *File) dataMapping() *mapping {
	if s.originalInfo != nil {
		return &s.original
	}
	return &s.file
}

// ReadAhead enables or disables kernel read-ahead.
func (s *File) ReadAhead(on bool) {
	for _, m := range []*mapping{&s.file, &s.original} {
		m.wantsReadAhead.Store(on)
		m.applyReadAhead()
	}
}

// SetRandomAccess declares whether upcoming reads access rows in random order. On FUSE mounts other than buckets,
// random reads disable read-ahead; see inflight.Pages.
func (s *File) SetRandomAccess(isRandom bool) {
	if m := s.dataMapping(); m.Mount.FUSE && !m.Mount.Bucket && m.isRandomAccess.Swap(isRandom) != isRandom {
		m.applyReadAhead()
	}
}

// BucketPath returns the name of the data file if it is read in place from a bucket mount, and "" otherwise.
func (s *File) BucketPath() string {
	if m := s.dataMapping(); m.Mount.Bucket && !m.isCopy.Load() {
		return m.Name
	}
	return ""
}

// NeedsCopy reports whether UseCopy would now try to replace the file with a local copy.
func (s *File) NeedsCopy() bool {
	m := s.dataMapping()
	return m.needsCopy.Load() && time.Now().UnixNano() >= m.nextCopyTime.Load()
}

// UseCopy replaces the mapping of a file on a bucket mount with a local copy obtained from copies, which may be nil.
// If no copy is available, the file is read in place until a later call succeeds.
func (s *File) UseCopy(ctx context.Context, copies source.CopyOpener) {
	if copies == nil || !s.NeedsCopy() {
		return
	}
	m := s.dataMapping()
	v := m.Version()
	if f := copies(ctx, source.File{Name: m.path, Size: v.Size, Tag: strconv.FormatInt(v.Modified, 10)}); f != nil {
		defer f.Close()
		m.isCopy.Store(m.Remap(f) == nil) // after a failure, the next read reconnects
		m.applyReadAhead()
	}
	if m.isCopy.Load() {
		m.needsCopy.Store(false)
	} else if ctx.Err() == nil {
		m.delayNextCopy()
	}
}

// delayNextCopy records a failed attempt to copy the file to local disk, and applies exponential backoff to the next
// attempt.
func (m *mapping) delayNextCopy() {
	if failures := m.failedCopies.Add(1); failures > 1 {
		delay := min(minCopyDelay<<min(failures-2, 16), maxCopyDelay)
		m.nextCopyTime.Store(time.Now().Add(delay).UnixNano())
	}
}
