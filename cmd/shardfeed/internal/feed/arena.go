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
	// Share passes new memory to Python: the file fd has count buffers of size bytes each. It is closed
	// afterwards. Buffers are numbered from 0, in the order in which they are shared.
	Share func(fd, size, count int) error
	// Extra is added to the capacity of each slab, for what server.read appends.
	Extra int
	// Spare is the number of free buffers of each size that keep their pages.
	Spare int
	// Temporary names the files of the portable path.
	Temporary *temporaryName

	// growing is held while memory is added. Share may wait until Python reads, while Python waits until Go has
	// read its messages, which free buffers. So Put must never wait for Share.
	growing sync.Mutex

	mu      sync.Mutex
	buffers map[*byte]*buffer  // all buffers, by their first byte
	classes map[int]*sizeClass // by the size of their buffers
}

// temporaryName is the name that each file of shared memory has for a moment, on the portable path.
type temporaryName struct {
	path  string     // Request.Temporary; if it is "", each file gets a new name
	inUse sync.Mutex // is held while a file has the name. The process must not exit then.
}

type buffer struct {
	memory []byte
	number int
	empty  bool // whether it has no pages

	// These are for memory that is on a disk.
	file     *os.File
	offset   int // of memory in file
	reserved int // the bytes of memory that have room on the disk
}

// sizeClass has the buffers of one size.
type sizeClass struct {
	buffers int
	free    []*buffer // the last was used most recently
}

// maxFileSize limits the size of a file that has several buffers. Only the pages that
// are used take memory.
const maxFileSize = 1 << 30

// Get returns a slab of n bytes.
func (a *arena) Get(n int) ([]byte, error) {
	size := 1 << bits.Len(uint(max(n+a.Extra, os.Getpagesize())-1))
	for {
		if b := a.take(size); b != nil {
			if err := b.reserve(n + a.Extra); err != nil {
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

// reserve writes zeros to the file, for those of the first n bytes that were never used. If the disk were full
// later, using them would be a fault.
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

// take returns a free buffer of a size, or nil.
func (a *arena) take(size int) *buffer {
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
	b.empty = false
	return b
}

// Put takes back a slab from Get.
func (a *arena) Put(slab []byte) {
	a.mu.Lock()
	defer a.mu.Unlock()
	b := a.buffers[&slab[:1][0]]
	c := a.classes[len(b.memory)]
	c.free = append(c.free, b)
	// If Python has kept many batches and then frees them, their pages go back to the system.
	if i := len(c.free) - 1 - a.Spare; i >= 0 && !c.free[i].empty {
		c.free[i].empty = discard(c.free[i].memory)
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

// grow doubles the number of buffers of a size, so that a million buffers need few
// files. It does nothing if one has become free.
func (a *arena) grow(size int) error {
	a.growing.Lock()
	defer a.growing.Unlock()
	a.mu.Lock()
	c := a.classes[size]
	free := len(c.free)
	count := max(1, min(max(16, c.buffers), maxFileSize/size))
	a.mu.Unlock()
	if free > 0 {
		return nil
	}
	memory, file, err := sharedMemory(a.Temporary, size*count, func(fd int) error { return a.Share(fd, size, count) })
	if err != nil {
		return fmt.Errorf("failed to allocate %d bytes of shared memory: %w", size*count, err)
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	for i := range count {
		b := &buffer{memory: memory[i*size : (i+1)*size : (i+1)*size], number: len(a.buffers), empty: true, file: file, offset: i * size}
		a.buffers[&b.memory[0]] = b
		c.free = append(c.free, b)
	}
	c.buffers += count
	return nil
}
