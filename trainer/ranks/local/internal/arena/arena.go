// Package arena allocates buffers that every rank in a group can access. Each rank allocates from a separate arena,
// and ranks identify a buffer by its offset in the arena.
package arena

import (
	"fmt"
	"math"
	"sync"
	"unsafe"
)

// MaxBytes is the maximum size of a shared-memory arena, and of a single allocation from a Heap.
const MaxBytes = min(16<<30, math.MaxInt/64)

// Arena allocates buffers for one rank and makes them accessible to all ranks. Only the owning rank may call Alloc
// and Offset, and only from one goroutine at a time.
type Arena interface {
	// Alloc allocates n zeroed values, aligned to 64 bytes.
	Alloc(n int) ([]float32, error)
	// Offset returns the byte offset of v in the arena. ok is false if v was not allocated by Alloc.
	Offset(v []float32) (offset uint64, ok bool)
	// At returns the n values starting at offset, which must have been returned by Offset.
	At(offset, n uint64) []float32
}

// Heap is an Arena for ranks that run as goroutines. Each allocation is a separate block on the Go heap, where the
// race detector can check it. An offset holds the block's index in its high bits, and the position within the block
// in its low bits.
type Heap struct {
	mu     sync.RWMutex
	blocks [][]float32
}

const blockShift = 36 // number of offset bits for the position within a block; enough for MaxBytes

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
		if offset, ok := subsliceOffset(v, b); ok {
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

// Mapped is an Arena backed by shared memory, for ranks that run as separate processes.
type Mapped struct {
	mem     []byte
	used    int // number of bytes allocated so far
	reserve func(i, j int) error
}

// NewMapped returns an arena backed by mem, which must be zeroed and aligned to 64 bytes. Alloc calls reserve(i, j)
// before handing out mem[i:j].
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

// Used returns the number of bytes allocated so far, including alignment padding.
func (m *Mapped) Used() int { return m.used }

// Offset implements [Arena].
func (m *Mapped) Offset(v []float32) (uint64, bool) {
	return subsliceOffset(v, m.At(0, uint64(m.used/4)))
}

// At implements [Arena].
func (m *Mapped) At(offset, n uint64) []float32 {
	mem := m.mem[offset : offset+4*n]
	return unsafe.Slice((*float32)(unsafe.Pointer(unsafe.SliceData(mem))), n)
}

// subsliceOffset returns the byte offset of v within mem. ok is false if v is not a subslice of mem.
func subsliceOffset(v, mem []float32) (offset uint64, ok bool) {
	offset, size := uint64(address(v)-address(mem)), 4*uint64(len(mem))
	return offset, offset%4 == 0 && offset <= size && 4*uint64(len(v)) <= size-offset
}

func address(v []float32) uintptr { return uintptr(unsafe.Pointer(unsafe.SliceData(v))) }
