package source

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/shardfeed/shardfeed/internal/files/cachedir"
	storage "github.com/shardfeed/shardfeed/internal/files/disk"
	"github.com/shardfeed/shardfeed/shards/internal/source/internal/remote"
)

// These limit the copies that no reader has open, in all data sets of the process. Each may keep one
// more. They also leave most of their disk free.
const maxCopyBytes = 16 << 30

func maxCopies() int64 { return int64(min(2048, storage.MaxOpen()/8)) }

// The number and the size of those copies.
var idleCopies, idleCopyBytes atomic.Int64

// copies has the files of servers that ignore Range, in temporary files.
type copies struct {
	mu    sync.Mutex
	files map[fileKey]*fileCopy
	idle  []*fileCopy // the oldest first
}

// fileCopy is the temporary copy of a file, which may not be downloaded yet.
type fileCopy struct {
	key          fileKey
	users        int
	remote.Mutex          // for file
	file         *os.File // nil before the download
}

// acquire returns the copy of a file. Call release with it.
func (s *copies) acquire(key fileKey) *fileCopy {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.files == nil {
		s.files = map[fileKey]*fileCopy{}
	}
	c := s.files[key]
	if c == nil {
		c = &fileCopy{key: key}
		s.files[key] = c
	}
	s.wake(c)
	c.users++
	return c
}

// release keeps the copy for later readers, and removes older ones if there are too many.
func (s *copies) release(c *fileCopy) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if c.users--; c.users > 0 {
		return
	} else if c.file == nil || s.files[c.key] != c {
		s.remove(c)
		return
	}
	s.idle = append(s.idle, c)
	idleCopies.Add(1)
	free, _ := cachedir.DiskFree(os.TempDir())
	limit := min(maxCopyBytes, free/4+idleCopyBytes.Add(c.key.size)/4)
	for len(s.idle) > 1 && (idleCopies.Load() > maxCopies() || idleCopyBytes.Load() > limit) {
		s.remove(s.idle[0])
	}
}

func (s *copies) wake(c *fileCopy) {
	if i := slices.Index(s.idle, c); i >= 0 {
		s.idle = slices.Delete(s.idle, i, i+1)
		idleCopies.Add(-1)
		idleCopyBytes.Add(-c.key.size)
	}
}

// remove closes a copy, or leaves that to its last user.
func (s *copies) remove(c *fileCopy) {
	if s.wake(c); s.files[c.key] == c {
		delete(s.files, c.key)
	}
	if c.users == 0 && c.file != nil {
		c.file.Close()
	}
}

func (s *copies) forget(key fileKey) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if c := s.files[key]; c != nil {
		s.remove(c)
	}
}

func (s *copies) clear() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, c := range s.files {
		s.remove(c)
	}
}

// download makes the copy from a response with the whole file.
func (c *fileCopy) download(ctx context.Context, resp *http.Response) error {
	file, err := os.CreateTemp("", "shardfeed-")
	if err != nil {
		return err
	}
	os.Remove(file.Name()) // it stays until it is closed
	to, sum := io.Writer(file), remote.ChecksumOf(resp.Header)
	if unsized(resp) { // a checksum may cover the stored bytes
		sum = nil
	}
	if sum != nil {
		to = io.MultiWriter(to, sum)
	}
	n, err := io.Copy(to, io.LimitReader(remote.Watched(ctx, resp.Body), c.key.size+1))
	if _, local := err.(*os.PathError); local {
		err = fmt.Errorf("%w, so the file must be copied to local disk, but writing the copy failed: %w; "+
			"set TMPDIR to a directory with enough free space", remote.ErrNoRanges, err)
	} else if err != nil {
		err = remote.BrokeOff(n, c.key.size, err)
	} else if n != c.key.size {
		err = fmt.Errorf("the download is truncated or does not have the expected size of %d bytes: %w", c.key.size, remote.ErrChanged)
	} else if sum != nil {
		err = sum.Check()
	}
	if err != nil {
		file.Close()
		return err
	}
	c.file = file
	return nil
}
