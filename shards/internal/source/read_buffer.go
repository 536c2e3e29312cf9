package source

import (
	"context"

	"github.com/shardfeed/shardfeed/shards/internal/source/internal/remote"
)

// Reads of less than SmallRead bytes fetch more than they need.
const (
	minBuffer = 2 << 10
	SmallRead = 256 << 10
	maxBuffer = 1 << 20
)

// readBuffer has the range of a remote file that a small read has fetched last. Decoders read many
// small pieces, and each request takes long. The range doubles while the reads follow each other
// closely.
type readBuffer struct {
	remote.Mutex
	off  int64
	data []byte
}

// read fills b with the bytes at off. size is the size of the file.
func (k *readBuffer) read(ctx context.Context, b []byte, off, size int64, fetch func(b []byte, off int64) error) error {
	if err := k.Lock(ctx); err != nil {
		return err
	}
	defer k.Unlock()
	for len(b) > 0 {
		if end := k.off + int64(len(k.data)); off < k.off || off >= end {
			begin, n := off, minBuffer
			if size <= 8*minBuffer {
				begin, n = 0, int(size)
			} else if k.data != nil && off >= end && off-end < 8*minBuffer {
				begin, n = end, min(2*len(k.data), maxBuffer)
			}
			data := make([]byte, min(size, max(begin+int64(n), off+int64(max(len(b), minBuffer))))-begin)
			if err := fetch(data, begin); err != nil {
				return err
			}
			k.off, k.data = begin, data
		}
		n := copy(b, k.data[off-k.off:])
		b, off = b[n:], off+int64(n)
	}
	return nil
}
