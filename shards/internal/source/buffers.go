package source

import (
	"math/bits"
	"sync"

	"github.com/shardfeed/shardfeed/internal/files/mmap"
)

// buffers has memory for requests, by the power of two of its size. New memory costs as much as
// the download.
var buffers [64]sync.Pool

// newBuffer returns n > 0 bytes of any content.
func newBuffer(n int64) *[]byte {
	power := bits.Len64(uint64(n - 1))
	b, ok := buffers[power].Get().(*[]byte)
	if !ok {
		b = new(make([]byte, 1<<power))
		mmap.Huge(*b)
	}
	*b = (*b)[:n]
	return b
}

func freeBuffer(b *[]byte) { buffers[bits.Len(uint(cap(*b)-1))].Put(b) }
