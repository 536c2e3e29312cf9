package source

import (
	"math/bits"
	"sync"

	"github.com/shardfeed/shardfeed/internal/files/mmap"
)

// bufferPools holds reusable read buffers; pool i has buffers with a capacity of 2^i bytes. Without reuse, allocating
// a buffer would take as long as downloading its contents.
var bufferPools [64]sync.Pool

// newBuffer returns a pooled buffer of n bytes, which may not be zeroed. n must be positive.
func newBuffer(n int64) *[]byte {
	power := bits.Len64(uint64(n - 1))
	b, ok := bufferPools[power].Get().(*[]byte)
	if !ok {
		b = new(make([]byte, 1<<power))
		mmap.Huge(*b)
	}
	*b = (*b)[:n]
	return b
}

func freeBuffer(b *[]byte) { bufferPools[bits.Len(uint(cap(*b)-1))].Put(b) }
