package feed

import (
	"fmt"
	"math/bits"
	"os"
	"sync"
)

// arena is a batch.Allocator. It divides shared memory into slots and uses a slot
// again after Put. If none is free, it allocates more memory: it grows with the
// number of batches in use.
type arena struct {
	// Share passes new memory to the other process: count slots of size bytes
	// each in the file fd, which is closed afterwards. Slots are numbered from 0
	// in the order in which they are shared.
	Share func(fd, size, count int) error
	// Extra is added to the capacity of each slab.
	Extra int
	// Spare is the number of free slots that keep their memory.
	Spare int

	mu     sync.Mutex
	slots  map[*byte]*slot // all slots, by their first byte
	groups map[int]*group  // by the size of slots, a power of 2
}

type slot struct {
	memory []byte
	number int
	empty  bool // its memory was given back to the system
}

type group struct {
	slots int
	free  []*slot // the last was used most recently
}

// limit is the size of the largest memfd with several slots. Only pages that
// were used take memory.
const limit = 1 << 30

// Get returns a slab of n bytes.
func (a *arena) Get(n int) ([]byte, error) {
	size := 1 << bits.Len(uint(max(n+a.Extra, os.Getpagesize())-1))
	a.mu.Lock()
	defer a.mu.Unlock()
	g := a.groups[size]
	if g == nil || len(g.free) == 0 {
		var err error
		if g, err = a.grow(size); err != nil {
			return nil, err
		}
	}
	last := len(g.free) - 1
	s := g.free[last]
	g.free = g.free[:last]
	s.empty = false
	return s.memory[:n], nil
}

// Put takes back a slab from Get.
func (a *arena) Put(slab []byte) {
	a.mu.Lock()
	defer a.mu.Unlock()
	s := a.slots[&slab[:1][0]]
	g := a.groups[len(s.memory)]
	g.free = append(g.free, s)
	// Many slots are free if the other process has kept many batches for a while.
	if i := len(g.free) - 1 - a.Spare; i >= 0 && !g.free[i].empty {
		g.free[i].empty = discard(g.free[i].memory) == nil
	}
}

// Number returns the number of the slot that holds the slab.
func (a *arena) Number(slab []byte) int {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.slots[&slab[:1][0]].number
}

// grow doubles the number of slots of a size, so that a million slots need few
// files.
func (a *arena) grow(size int) (*group, error) {
	if a.slots == nil {
		a.slots, a.groups = map[*byte]*slot{}, map[int]*group{}
	}
	g := a.groups[size]
	if g == nil {
		g = &group{}
		a.groups[size] = g
	}
	count := max(1, min(max(16, g.slots), limit/size))
	memory, err := sharedMemory(size*count, func(fd int) error { return a.Share(fd, size, count) })
	if err != nil {
		return nil, fmt.Errorf("allocate %d bytes of shared memory: %w", size*count, err)
	}
	for i := range count {
		s := &slot{memory: memory[i*size : (i+1)*size : (i+1)*size], number: len(a.slots), empty: true}
		a.slots[&s.memory[0]] = s
		g.free = append(g.free, s)
	}
	g.slots += count
	return g, nil
}
