package plan

import (
	"cmp"
	"math"
	"slices"

	"github.com/shardfeed/shardfeed/internal/base/intmath"
)

// Type is the type of a tensor's values. Its value is their size in bytes.
type Type int

// The types.
const (
	Byte     Type = 1
	BFloat16 Type = 2
	Float32  Type = 4
	Wide     Type = 8 // float64 or a 64-bit integer
)

const (
	wordBytes = 16  // the size of a kernel's widest load
	alignment = 256 // of each tensor in the arena, as of the driver's allocations
)

// Tensor is an array of the shape [Rows][Area][Pitch], in the arena. An activation has one row for each sample, and
// Area pixels of Channels values. Its remaining values up to Pitch are 0.
type Tensor struct {
	Rows, Area, Channels int
	Type                 Type

	offset      int // in the arena
	first, last int // the tensor is in use from operation first to operation last, counted from 1; both are 0 if it is unused
}

// Groups returns the number of 16-byte words in a pixel.
func (t *Tensor) Groups() int { return intmath.CeilDiv(t.Channels*int(t.Type), wordBytes) }

// Pitch returns the number of values in a pixel, including the padding.
func (t *Tensor) Pitch() int { return t.Groups() * wordBytes / int(t.Type) }

// Words returns the size of t in 16-byte words.
func (t *Tensor) Words() int { return t.pixels() * t.Groups() }

// Bytes returns the size of t.
func (t *Tensor) Bytes() int { return t.Words() * wordBytes }

// RowBytes returns the distance between the rows of t.
func (t *Tensor) RowBytes() int { return t.Area * t.Groups() * wordBytes }

func (t *Tensor) pixels() int  { return t.Rows * t.Area }
func (t *Tensor) columns() int { return t.Area * t.Channels }

// Addr returns the address of t, given that of the arena. It returns 0 if t is nil or empty.
func (t *Tensor) Addr(arena uintptr) uintptr {
	if t == nil || t.Bytes() == 0 {
		return 0
	}
	return arena + uintptr(t.offset)
}

// Place is an address within a tensor.
type Place struct {
	*Tensor
	Skip int // bytes from the start of the tensor
}

// row returns the start of row i.
func (t *Tensor) row(i int) Place { return Place{t, i * t.RowBytes()} }

// placeOf converts an argument of an operation to a Place, if it refers to the arena.
func placeOf(arg any) (place Place, ok bool) {
	if t, ok := arg.(*Tensor); ok {
		return Place{Tensor: t}, true
	}
	place, ok = arg.(Place)
	return place, ok
}

// endOfPass is the time of the host's accesses after the last operation.
const endOfPass = math.MaxInt

// useAt extends the lifetime of t to the operation with the given number.
func (t *Tensor) useAt(time int) {
	t.first = min(cmp.Or(t.first, time), time)
	t.last = max(t.last, time)
}

// arrange gives each used tensor an offset, so that no two overlap in both time and memory. It returns the size of the
// arena. The largest tensors come first, and each takes the lowest free range.
func arrange(tensors []*Tensor) (bytes int) {
	tensors = slices.DeleteFunc(slices.Clone(tensors), func(t *Tensor) bool { return t.first == 0 })
	slices.SortStableFunc(tensors, func(a, b *Tensor) int { return b.Bytes() - a.Bytes() })
	var placed []*Tensor // in the order of their offsets
	for _, t := range tensors {
		for _, other := range placed {
			if other.last < t.first || t.last < other.first {
				continue
			}
			if t.offset+t.Bytes() <= other.offset {
				break
			}
			t.offset = max(t.offset, intmath.RoundUp(other.offset+other.Bytes(), alignment))
		}
		at, _ := slices.BinarySearchFunc(placed, t.offset, func(other *Tensor, offset int) int { return other.offset - offset })
		placed = slices.Insert(placed, at, t)
		bytes = max(bytes, t.offset+t.Bytes())
	}
	return bytes
}
