package source

import (
	"context"

	"github.com/shardfeed/shardfeed/internal/storage/source/internal/remote"
)

// Reads shorter than SmallRead bytes are buffered. The buffer size grows from minBuffer to maxBuffer.
const (
	minBuffer = 2 << 10
	SmallRead = 256 << 10
	maxBuffer = 1 << 20
)

// readBuffer buffers small reads of a remote file, which would otherwise each need a slow request. It holds the most
// recently fetched byte range. The fetch size doubles as long as the reads are roughly sequential.
type readBuffer struct {
	remote.Mutex
	off  int64
	data []byte
}

// read fills b with the file's data at offset off, and calls fetch to refill the buffer as needed.
func (k *readBuffer) read(ctx context.Context, b []byte, off, fileSize int64, fetch func(b []byte, off int64) error) error {
	if err := k.Lock(ctx); err != nil {
		return err
	}
	defer k.Unlock()
	for len(b) > 0 {
		if end := k.off + int64(len(k.data)); off < k.off || off >= end {
			begin, n := off, minBuffer
			if fileSize <= 8*minBuffer {
				begin, n = 0, int(fileSize)
			} else if k.data != nil && off >= end && off-end < 8*minBuffer {
				begin, n = end, min(2*len(k.data), maxBuffer)
			}
			data := make([]byte, min(fileSize, max(begin+int64(n), off+int64(max(len(b), minBuffer))))-begin)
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
