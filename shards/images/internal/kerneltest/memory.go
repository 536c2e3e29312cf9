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

// areaSize is the size of an area, and of the protected memory on each side of it. It is a multiple
// of every page size.
const areaSize = 1 << 20

// canary lies on both sides of a slice, unless a protected page does.
var canary = bytes.Repeat([]byte{0xa5}, 256)

// Memory holds the slices of one call at a time, each in its own area between protected pages.
type Memory struct {
	t        *testing.T
	where    placement
	mappings [][]byte // each has an area and its two guards
	used     int      // of the mappings
	canaries [][]byte
	skew     int // varies the unaligned addresses
}

// NewMemory returns memory that lasts until the test ends.
func NewMemory(t *testing.T) *Memory { return &Memory{t: t} }

func (m *Memory) reset(where placement) {
	m.where = where
	m.used = 0
	m.canaries = m.canaries[:0]
}

// Place returns a copy of values that has no spare capacity. It is valid during one [Call].
func Place[T byte | int32 | uint32 | float32](m *Memory, values []T) []T {
	size := int(unsafe.Sizeof(T(0)))
	memory := m.take(size*len(values), size)
	placed := unsafe.Slice((*T)(unsafe.Pointer(unsafe.SliceData(memory))), len(values))
	if m.where != inGuard {
		copy(placed, values)
	}
	return placed
}

// take returns n bytes in the next area, at a multiple of alignment.
func (m *Memory) take(n, alignment int) []byte {
	if m.used == len(m.mappings) {
		m.mappings = append(m.mappings, mapArea(m.t))
	}
	mapping := m.mappings[m.used]
	m.used++
	start := 0
	switch m.where {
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
