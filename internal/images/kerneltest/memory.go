package kerneltest

import (
	"bytes"
	"testing"
	"unsafe"
)

// A placement is the position of a test's slices, relative to the protected pages.
type placement string

const (
	afterGuard  placement = "after a protected page"
	beforeGuard placement = "before a protected page"
	unaligned   placement = "at unaligned addresses"
	inGuard     placement = "in protected pages"
)

// areaSize is the size of the accessible memory reserved for one slice, and of the guard region on each side of it.
// It is a multiple of every page size.
const areaSize = 1 << 20

// canary is a byte pattern that detects out-of-bounds writes. It is placed on each side of a slice that does not
// border a guard page.
var canary = bytes.Repeat([]byte{0xa5}, 256)

// Memory allocates the slices for one kernel call at a time. Each slice is placed in a separate area between guard
// pages.
type Memory struct {
	t         *testing.T
	placement placement
	mappings  [][]byte // one mapping per slice, including the guard pages
	used      int      // the number of mappings that the current call uses
	canaries  [][]byte
	skew      int // a changing offset that varies the alignment of unaligned slices
}

// NewMemory returns a Memory whose mappings are released when the test ends.
func NewMemory(t *testing.T) *Memory { return &Memory{t: t} }

func (m *Memory) reset(where placement) {
	m.placement = where
	m.used = 0
	m.canaries = m.canaries[:0]
}

// Place copies values into guarded memory from m, and returns the copy, which has no spare capacity. The copy is
// valid for the duration of one [Call].
func Place[T byte | int32 | uint32 | float32](m *Memory, values []T) []T {
	size := int(unsafe.Sizeof(T(0)))
	memory := m.alloc(size*len(values), size)
	placed := unsafe.Slice((*T)(unsafe.Pointer(unsafe.SliceData(memory))), len(values))
	if m.placement != inGuard {
		copy(placed, values)
	}
	return placed
}

// alloc returns n bytes with the given alignment from the next unused mapping. m.placement determines their position
// relative to the guard pages.
func (m *Memory) alloc(n, alignment int) []byte {
	if m.used == len(m.mappings) {
		m.mappings = append(m.mappings, mapArea(m.t))
	}
	mapping := m.mappings[m.used]
	m.used++
	start := 0
	switch m.placement {
	case inGuard:
		return mapping[:n]
	case beforeGuard:
		start = areaSize - n
	case unaligned:
		m.skew = m.skew%31 + 1
		start = len(canary) + m.skew*alignment
	}
	area := mapping[areaSize : 2*areaSize]
	before := area[max(start-len(canary), 0):start]
	after := area[start+n : min(start+n+len(canary), areaSize)]
	copy(before, canary)
	copy(after, canary)
	m.canaries = append(m.canaries, before, after)
	return area[start : start+n]
}

func (m *Memory) canariesIntact() bool {
	for _, c := range m.canaries {
		if !bytes.HasPrefix(canary, c) {
			return false
		}
	}
	return true
}
