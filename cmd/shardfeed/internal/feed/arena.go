package feed

import (
	"fmt"
	"math/bits"
	"os"
	"sync"

	"github.com/shardfeed/shardfeed/batch"
)

// arena is a batch.Allocator for shared memory. It rounds sizes up to a power of 2, and keeps a list of
// free buffers for each size. Get never waits for a buffer: if none is free, it maps more memory.
type arena struct {
	// Share sends a new shared memory file to Python. The file fd contains count buffers of size bytes each, and
	// Share must not retain the descriptor. Buffers are numbered from 0, in the order in which they are shared.
	Share func(fd, size, count int) error
	// ExtraBytes is added to the capacity of each slab, for the metadata that server.read appends to a batch.
	ExtraBytes int
	// MaxSpare is the number of free buffers of each size that stay resident in memory.
	MaxSpare int
	// TempFile is the name used for the backing files where memfd_create is unavailable.
	TempFile *tempFileName

	// growMu serializes calls to grow. It is separate from mu because Put must never wait for Share. That could
	// deadlock: Share may block until Python reads the socket, while Python is blocked sending messages that free
	// buffers.
	growMu sync.Mutex

	mu      sync.Mutex
	buffers map[*byte]*buffer  // all buffers, keyed by start address
	classes map[int]*sizeClass // keyed by buffer size
}

// tempFileName is the path at which shared memory files are created, and then immediately unlinked, on systems
// without memfd_create.
type tempFileName struct {
	path  string     // from Request.Temporary; if empty, each file gets a random name
	inUse sync.Mutex // held until the file is unlinked, so that the process cannot exit and leave it behind
}

type buffer struct {
	memory        []byte
	number        int
	isUnpopulated bool // true if no physical pages are allocated

	// The following fields are used only if the memory is backed by a file on disk.
	file     *os.File
	offset   int // the buffer's byte offset in file
	reserved int // number of bytes for which disk space has been reserved
}

// sizeClass tracks the arena's buffers of one size.
type sizeClass struct {
	numBuffers int
	free       []*buffer // stack of free buffers, with the most recently used on top
}

// maxFileSize is the maximum size of a shared memory file, unless a single buffer is larger. Only pages that are
// touched consume memory.
const maxFileSize = 1 << 30

// Get returns a slab of n bytes.
func (a *arena) Get(n int) ([]byte, error) {
	size := 1 << bits.Len(uint(max(n+a.ExtraBytes, os.Getpagesize())-1))
	for {
		if b := a.popFree(size); b != nil {
			if err := b.reserve(n + a.ExtraBytes); err != nil {
				a.Put(b.memory)
				return nil, err
			}
			return b.memory[:n], nil
		}
		if err := a.grow(size); err != nil {
			return nil, err
		}
	}
}

// reserve allocates disk space for the first n bytes of a disk-backed buffer, by writing zeros to any part that is
// not yet allocated. Otherwise, writing to the mapped memory would crash the process if the disk were full.
func (b *buffer) reserve(n int) error {
	for b.file != nil && b.reserved < n {
		written, err := b.file.WriteAt(make([]byte, min(n-b.reserved, 1<<20)), int64(b.offset+b.reserved))
		if err != nil {
			return fmt.Errorf("failed to reserve disk space for a batch: %w; free up space, or set TMPDIR to a different directory", err)
		}
		b.reserved += written
	}
	return nil
}

// popFree removes a buffer of the given size from the free list and returns it. It returns nil if none is free.
func (a *arena) popFree(size int) *buffer {
	a.mu.Lock()
	defer a.mu.Unlock()
	c := a.classes[size]
	if c == nil {
		c = &sizeClass{}
		a.classes[size] = c
	}
	if len(c.free) == 0 {
		return nil
	}
	last := len(c.free) - 1
	b := c.free[last]
	c.free = c.free[:last]
	b.isUnpopulated = false
	return b
}

// Put returns a slab obtained from Get to the arena.
func (a *arena) Put(slab []byte) {
	a.mu.Lock()
	defer a.mu.Unlock()
	b := a.buffers[&slab[:1][0]]
	c := a.classes[len(b.memory)]
	c.free = append(c.free, b)
	// Release the pages of surplus buffers, so that memory usage drops after Python frees many batches.
	if i := len(c.free) - 1 - a.MaxSpare; i >= 0 && !c.free[i].isUnpopulated {
		c.free[i].isUnpopulated = releasePages(c.free[i].memory)
	}
}

// Unlimited lets the loader read further ahead: see batch.Batch.Unlimited.
func (a *arena) Unlimited(batch.Allocator) bool { return true }

// Number returns the number of the buffer that holds the slab.
func (a *arena) Number(slab []byte) int {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.buffers[&slab[:1][0]].number
}

// grow allocates more buffers of the given size, unless one has been freed in the meantime. It doubles the buffer
// count, within maxFileSize, so that even a million buffers need only a few files.
func (a *arena) grow(size int) error {
	a.growMu.Lock()
	defer a.growMu.Unlock()
	a.mu.Lock()
	c := a.classes[size]
	free := len(c.free)
	count := max(1, min(max(16, c.numBuffers), maxFileSize/size))
	a.mu.Unlock()
	if free > 0 {
		return nil
	}
	memory, file, err := allocSharedMemory(a.TempFile, size*count, func(fd int) error { return a.Share(fd, size, count) })
	if err != nil {
		return fmt.Errorf("failed to allocate %d bytes of shared memory: %w", size*count, err)
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	for i := range count {
		b := &buffer{memory: memory[i*size : (i+1)*size : (i+1)*size], number: len(a.buffers), isUnpopulated: true, file: file, offset: i * size}
		a.buffers[&b.memory[0]] = b
		c.free = append(c.free, b)
	}
	c.numBuffers += count
	return nil
}
