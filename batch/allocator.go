package batch

import (
	"sync"

	"github.com/shardfeed/shardfeed/internal/platform/memory"
)

// Allocator provides the memory for batches. Each batch uses one contiguous buffer, called a slab.
// Get never waits for a slab to be returned: it allocates a new one or fails. [Heap] and pinned.Pool
// are Allocators.
type Allocator interface {
	Get(n int) ([]byte, error) // returns n bytes, aligned to Align and not zeroed
	Put(slab []byte)           // takes back a slab from Get, with its length unchanged
}

// Heap allocates slabs on the Go heap. It reuses them, because clearing a new
// slab takes longer than filling it. In a program built with -race, it
// overwrites each released slab, so that tests notice values that were kept too long.
// On Linux, it returns an error for a large slab that would exceed the memory limit.
var Heap Allocator = heap{}

type heap struct{}

// freeSlabs holds free slabs, as *[]byte.
var freeSlabs sync.Pool

func (heap) Get(n int) ([]byte, error) {
	if slab, ok := freeSlabs.Get().(*[]byte); ok && cap(*slab) >= n {
		return (*slab)[:n], nil
	}
	// Allocate Align extra bytes, and start the slab at the first aligned address.
	slab, err := memory.Grow([]byte(nil), n+Align)
	if err != nil {
		return nil, err
	}
	start := (Align - address(slab[:1])%Align) % Align
	end := start + uintptr(n)
	return slab[start:end:end], nil
}

func (heap) Put(slab []byte) {
	overwriteReleased(slab)
	freeSlabs.Put(&slab)
}

// Unlimited reports whether the batch's allocator has no memory limit of its own, in which case a
// loader may prefetch more batches. This is true for [Heap].
//
// A custom Allocator can opt in with this method, which receives the batch's allocator:
//
//	func (p *MyPool) Unlimited(a batch.Allocator) bool { return a == p }
//
// The comparison matters if a wrapper embeds MyPool to add a limit. The wrapper inherits the method, but the
// argument is then the wrapper rather than the pool, so the result is false.
func (b *Batch) Unlimited() bool {
	a, ok := b.alloc.(interface{ Unlimited(Allocator) bool })
	return ok && a.Unlimited(b.alloc)
}

func (heap) Unlimited(Allocator) bool { return true }
