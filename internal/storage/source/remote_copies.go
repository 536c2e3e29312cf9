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
	"github.com/shardfeed/shardfeed/internal/storage/source/internal/remote"
)

// maxIdleCopyBytes and maxIdleCopies limit the total size and number of temporary file copies that the process keeps
// while no reader has them open. Each dataset may keep one copy beyond these limits. copyCache.release lowers the
// size limit as needed to leave most of the available disk space free.
const maxIdleCopyBytes = 16 << 30

func maxIdleCopies() int64 { return int64(min(2048, storage.MaxOpen()/8)) }

// The number and total size of the temporary file copies in this process that no reader has open.
var idleCopies, idleCopyBytes atomic.Int64

// copyCache holds temporary local copies of files whose servers do not support range requests.
type copyCache struct {
	mu    sync.Mutex
	files map[fileKey]*fileCopy
	idle  []*fileCopy // copies that no reader has open, oldest first
}

// fileCopy is a reference-counted temporary copy of a remote file. It is downloaded on demand.
type fileCopy struct {
	key          fileKey
	refs         int
	remote.Mutex          // guards file
	file         *os.File // nil until the download has finished
}

// acquire returns the copy for key, creating an empty entry if needed. The caller must pass it to release.
func (s *copyCache) acquire(key fileKey) *fileCopy {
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
	s.removeFromIdle(c)
	c.refs++
	return c
}

// release drops a reference to c. A downloaded copy stays cached for later readers, and the oldest idle copies are
// evicted if the cache is over its limits.
func (s *copyCache) release(c *fileCopy) {
	s.mu.Lock()
	defer s.mu.Unlock()
	c.refs--
	if c.refs > 0 {
		return
	}
	if c.file == nil || s.files[c.key] != c {
		s.remove(c)
		return
	}
	s.idle = append(s.idle, c)
	idleCopies.Add(1)
	free, _ := cachedir.DiskFree(os.TempDir())
	limit := min(maxIdleCopyBytes, free/4+idleCopyBytes.Add(c.key.size)/4)
	for len(s.idle) > 1 && (idleCopies.Load() > maxIdleCopies() || idleCopyBytes.Load() > limit) {
		s.remove(s.idle[0])
	}
}

func (s *copyCache) removeFromIdle(c *fileCopy) {
	if i := slices.Index(s.idle, c); i >= 0 {
		s.idle = slices.Delete(s.idle, i, i+1)
		idleCopies.Add(-1)
		idleCopyBytes.Add(-c.key.size)
	}
}

// remove deletes c from the cache and closes its file. If c is still in use, the last call to release closes the file
// instead. The caller must hold s.mu.
func (s *copyCache) remove(c *fileCopy) {
	s.removeFromIdle(c)
	if s.files[c.key] == c {
		delete(s.files, c.key)
	}
	if c.refs == 0 && c.file != nil {
		c.file.Close()
	}
}

func (s *copyCache) evict(key fileKey) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if c := s.files[key]; c != nil {
		s.remove(c)
	}
}

func (s *copyCache) clear() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, c := range s.files {
		s.remove(c)
	}
}

// download saves the body of resp, which must be the whole file, to a temporary file. It verifies the size and any
// checksum.
func (c *fileCopy) download(ctx context.Context, resp *http.Response) error {
	file, err := storage.CreateUnnamed()
	if err != nil {
		return err
	}
	dst, sum := io.Writer(file), remote.ChecksumOf(resp.Header)
	if hasUnknownLength(resp) { // the checksum may be for the compressed object
		sum = nil
	}
	if sum != nil {
		dst = io.MultiWriter(dst, sum)
	}
	n, err := io.Copy(dst, io.LimitReader(remote.WatchBody(ctx, resp.Body), c.key.size+1))
	if _, local := err.(*os.PathError); local {
		err = fmt.Errorf("%w, so the file must be copied to local disk, but writing the copy failed: %w; "+
			"set %s to a directory with enough free space", remote.ErrNoRanges, err, storage.TempDirVariable)
	} else if err != nil {
		err = remote.InterruptedError(n, c.key.size, err)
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
