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
	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// mapping is a mapped file of the user or of the cache. Its bytes keep their address while it is open, but the file
// behind them may be exchanged: for a new handle after a reconnect, or for a copy on the local disk.
// The zero mapping has no file.
type mapping struct {
	*mmap.File
	inflight.Mapped
	path string // absolute, since the process may change its directory; set only on a mount

	readsAhead atomic.Bool // see File.ReadAhead
	scattered  atomic.Bool // see File.Expect

	lacksCopy    atomic.Bool // whether a copy should replace the file
	isCopy       atomic.Bool
	failedCopies atomic.Int64
	nextCopy     atomic.Int64 // the time in Unix nanoseconds before which a failed copy isn't retried
}

// The first retry of a failed copy comes at the next read. The delay before further ones doubles within these limits.
const (
	minCopyDelay = time.Second
	maxCopyDelay = 5 * time.Minute
)

// open maps a file. If space isn't nil, the file is mapped there.
func (m *mapping) open(requests *inflight.Limiter, name string, space *mmap.Space) error {
	f, info, err := openRegular(name)
	if err != nil {
		return fmt.Errorf("shards: %w", err)
	}
	defer f.Close() // the mapping stays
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
	m.lacksCopy.Store(m.Mount.Copy && space == nil) // a Space maps the original again
	return nil
}

func openRegular(name string) (*os.File, fs.FileInfo, error) {
	info, err := os.Stat(name) // opening a pipe could block forever
	if err != nil {
		return nil, nil, err
	}
	if !info.Mode().IsRegular() {
		return nil, nil, fmt.Errorf("%s is not a regular file", name)
	}
	f, err := os.Open(name)
	return f, info, err
}

// differs reports whether a file has another size or time than the one that was mapped.
func (m *mapping) differs(info fs.FileInfo) bool {
	now, then := disk.VersionOf(info), m.Version()
	return now.Size != then.Size || now.Modified != then.Modified
}

// advise tells the system whether to read ahead.
func (m *mapping) advise() { mmap.ReadAhead(m.Data, m.readsAhead.Load() && !m.scattered.Load()) }

// reconnect maps the file again, if it is unchanged.
func (m *mapping) reconnect() error {
	f, _, err := openRegular(m.path)
	if err != nil {
		return err
	}
	defer f.Close()
	if info, err := f.Stat(); err != nil || m.differs(info) { // before the open, the mount may have answered from its cache
		return cmp.Or(err, mmap.ErrChanged)
	}
	if m.isCopy.Load() {
		return nil
	}
	defer m.advise()
	return m.Remap(f)
}

// data returns the mapping that may lie on a mount. A file that has an original is in the cache itself.
func (s *File) data() *mapping {
	if s.from != nil {
		return &s.original
	}
	return &s.file
}

// ReadAhead turns the system's read-ahead on or off.
func (s *File) ReadAhead(on bool) {
	for _, m := range []*mapping{&s.file, &s.original} {
		m.readsAhead.Store(on)
		m.advise()
	}
}

// Expect says whether the next rows are scattered. On a FUSE mount, those are read without read-ahead: see inflight.Pages.
func (s *File) Expect(scattered bool) {
	if m := s.data(); m.Mount.FUSE && !m.Mount.Bucket && m.scattered.Swap(scattered) != scattered {
		m.advise()
	}
}

// OnBucket returns the name of the file that has the rows, if they are read in place from a bucket mount, or else "".
func (s *File) OnBucket() string {
	if m := s.data(); m.Mount.Bucket && !m.isCopy.Load() {
		return m.Name
	}
	return ""
}

// LacksCopy reports whether UseCopy has work to do.
func (s *File) LacksCopy() bool {
	m := s.data()
	return m.lacksCopy.Load() && time.Now().UnixNano() >= m.nextCopy.Load()
}

// UseCopy maps a copy in place of a file on a bucket mount. If it gets none, the file is read in place until a later
// call succeeds. copies may be nil.
func (s *File) UseCopy(ctx context.Context, copies source.Stored) {
	if copies == nil || !s.LacksCopy() {
		return
	}
	m := s.data()
	v := m.Version()
	if f := copies(ctx, source.File{Name: m.path, Size: v.Size, Tag: strconv.FormatInt(v.Modified, 10)}); f != nil {
		defer f.Close()
		m.isCopy.Store(m.Remap(f) == nil) // after a failure, the next read reconnects
		m.advise()
	}
	if m.isCopy.Load() {
		m.lacksCopy.Store(false)
	} else if ctx.Err() == nil {
		m.delayNextCopy()
	}
}

// delayNextCopy notes that a copy has failed.
func (m *mapping) delayNextCopy() {
	if failures := m.failedCopies.Add(1); failures > 1 {
		delay := min(minCopyDelay<<min(failures-2, 16), maxCopyDelay)
		m.nextCopy.Store(time.Now().Add(delay).UnixNano())
	}
}
