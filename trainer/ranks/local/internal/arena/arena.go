// Package arena allocates the memory of a rank so that all ranks of its group
// can reach it. Ranks refer to memory by its offset in the arena.
package arena

import (
	"fmt"
	"math"
	"sync"
	"unsafe"
)

// MaxBytes is the address space of an arena.
const MaxBytes = min(16<<30, math.MaxInt/64)

// Arena is one rank's memory, as seen by any rank. Only its owner calls Alloc
// and Offset, and from one goroutine at a time.
type Arena interface {
	// Alloc returns n values that are zero, aligned to 64 bytes.
	Alloc(n int) ([]float32, error)
	// Offset returns the offset of v in the arena, in bytes. ok is false if v is not memory
	// that Alloc returned.
	Offset(v []float32) (offset uint64, ok bool)
	// At returns the n values at an offset that the owner got from Offset.
	At(offset, n uint64) []float32
}

// Heap is an arena for goroutines. It allocates blocks on the Go heap, which
// the race detector watches. An offset is the number of the block and the
// offset in it.
type Heap struct {
	mu     sync.RWMutex
	blocks [][]float32
}

const blockShift = 36 // a block has at most MaxBytes

// Alloc implements [Arena].
func (h *Heap) Alloc(n int) ([]float32, error) {
	if uint64(n) > MaxBytes/4 {
		return nil, fmt.Errorf("the requested buffer exceeds the limit of %d float32 values", uint64(MaxBytes)/4)
	}
	mem := make([]float32, n+15)
	skip := int(-address(mem)%64) / 4
	mem = mem[skip : skip+n : skip+n]
	h.mu.Lock()
	defer h.mu.Unlock()
	h.blocks = append(h.blocks, mem)
	return mem, nil
}

// Offset implements [Arena].
func (h *Heap) Offset(v []float32) (uint64, bool) {
	h.mu.RLock()
	defer h.mu.RUnlock()
	for i, b := range h.blocks {
		if offset, ok := within(v, b); ok {
			return uint64(i)<<blockShift + offset, true
		}
	}
	return 0, false
}

// At implements [Arena].
func (h *Heap) At(offset, n uint64) []float32 {
	if n == 0 {
		return nil
	}
	h.mu.RLock()
	defer h.mu.RUnlock()
	from := offset % (1 << blockShift) / 4
	return h.blocks[offset>>blockShift][from : from+n]
}

// Mapped is an arena for processes, in memory that they share.
type Mapped struct {
	mem     []byte
	used    int // bytes that Alloc has returned
	reserve func(i, j int) error
}

// NewMapped returns an arena in mem, which is zero and aligned to 64 bytes.
// Alloc calls reserve before it returns the bytes i to j-1 of mem.
func NewMapped(mem []byte, reserve func(i, j int) error) *Mapped {
	return &Mapped{mem: mem, reserve: reserve}
}

// Alloc implements [Arena].
func (m *Mapped) Alloc(n int) ([]float32, error) {
	if left := len(m.mem) - m.used; n > left/4 {
		return nil, fmt.Errorf("the buffer does not fit in this rank's shared memory: only %d of its %d bytes are free",
			left, len(m.mem))
	}
	if err := m.reserve(m.used, m.used+4*n); err != nil {
		return nil, err
	}
	v := m.At(uint64(m.used), uint64(n))
	m.used = min((m.used+4*n+63)&^63, len(m.mem))
	return v, nil
}

// Used returns the number of bytes that Alloc has returned.
func (m *Mapped) Used() int { return m.used }

// Offset implements [Arena].
func (m *Mapped) Offset(v []float32) (uint64, bool) { return within(v, m.At(0, uint64(m.used/4))) }

// At implements [Arena].
func (m *Mapped) At(offset, n uint64) []float32 {
	mem := m.mem[offset : offset+4*n]
	return unsafe.Slice((*float32)(unsafe.Pointer(unsafe.SliceData(mem))), n)
}

// within returns the offset of v in mem, in bytes, if v is a part of mem.
func within(v, mem []float32) (offset uint64, ok bool) {
	offset, size := uint64(address(v)-address(mem)), 4*uint64(len(mem))
	return offset, offset%4 == 0 && offset <= size && 4*uint64(len(v)) <= size-offset
}

func address(v []float32) uintptr { return uintptr(unsafe.Pointer(unsafe.SliceData(v))) }
