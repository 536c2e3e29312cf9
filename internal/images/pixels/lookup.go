package pixels

import (
	"encoding/binary"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/images/deferred"
)

// LookUp maps each channel value of m through a lookup table, and writes the results to dst. The layout is
// channels×height×width if planar is set, and height×width×channels otherwise. table contains 256 entries per
// channel, each 1, 2, 4 or 8 bytes wide. Both table and dst must be aligned to the entry size.
func LookUp(dst []byte, m *Image, table []byte, channels int, planar bool) {
	switch len(table) / (256 * channels) {
	case 1:
		lookUp(dst, m, table, channels, planar)
	case 2:
		lookUp(viewAs[uint16](dst, batch.Uint16), m, viewAs[uint16](table, batch.Uint16), channels, planar)
	case 4:
		lookUp(viewAs[int32](dst, batch.Int32), m, viewAs[int32](table, batch.Int32), channels, planar)
	default:
		lookUp(viewAs[int64](dst, batch.Int64), m, viewAs[int64](table, batch.Int64), channels, planar)
	}
}

// LookUpStrided is like LookUp, but performs a strided copy. It starts at byte offset origin in m, and axes specifies
// the length and strides of each dimension. All accesses must stay within m and dst.
func LookUpStrided(dst []byte, m *Image, table []byte, channels, origin int, axes []deferred.Axis) {
	pix := m.Pix[:cap(m.Pix)]
	switch len(table) / (256 * channels) {
	case 1:
		lookUpAxes(dst, pix, table, origin, axes)
	case 2:
		lookUpAxes(viewAs[uint16](dst, batch.Uint16), pix, viewAs[uint16](table, batch.Uint16), origin, axes)
	case 4:
		lookUpAxes(viewAs[int32](dst, batch.Int32), pix, viewAs[int32](table, batch.Int32), origin, axes)
	default:
		lookUpAxes(viewAs[int64](dst, batch.Int64), pix, viewAs[int64](table, batch.Int64), origin, axes)
	}
}

// lookUpAxes performs a strided copy from pix to dst, starting at pix[offset] and mapping each value through table.
// It loops over axes[0], and recurses for the remaining axes.
func lookUpAxes[T any](dst []T, pix []byte, table []T, offset int, axes []deferred.Axis) {
	if len(axes) == 0 {
		dst[0] = table[256*(offset&3)+int(pix[offset])]
		return
	}
	a, inner := axes[0], axes[1:]
	switch {
	case len(axes) == 1:
		for i := range a.Length {
			dst[i*a.Target] = table[256*(offset&3)+int(pix[offset])]
			offset += a.Source
		}
	case a.Source == 0 && isContiguous(inner, a.Target): // a broadcast axis, such as identical video frames
		lookUpAxes(dst, pix, table, offset, inner)
		for i := 1; i < a.Length; i++ {
			copy(dst[i*a.Target:], dst[:a.Target])
		}
	case len(axes) == 2 && inner[0].Source == 4 && inner[0].Target == 1: // contiguous runs of pixels
		n := inner[0].Length
		for i := range a.Length {
			lookUpPlane(dst[i*a.Target:][:n], pix[offset:], (*[256]T)(table[256*(offset&3):]))
			offset += a.Source
		}
	default:
		for i := range a.Length {
			lookUpAxes(dst[i*a.Target:], pix, table, offset+i*a.Source, inner)
		}
	}
}

// isContiguous reports whether the output strides of axes describe a contiguous, row-major array of exactly n
// elements.
func isContiguous(axes []deferred.Axis, n int) bool {
	for _, a := range axes {
		if a.Length*a.Target != n {
			return false
		}
		n = a.Target
	}
	return n == 1
}

func viewAs[T uint16 | int32 | int64](data []byte, t batch.Type) []T {
	return batch.View[T](batch.Column{Field: batch.Field{Type: t}, Data: data})
}

func lookUp[T any](dst []T, m *Image, table []T, channels int, planar bool) {
	n := m.Width * m.Height
	if planar || channels == 1 {
		for c := range channels {
			plane := dst[c*n:][:n]
			pix := m.Pix[c : c+4*n] // Pix has spare capacity
			entries := (*[256]T)(table[256*c:])
			if !tryComputePlane(plane, pix, entries) {
				lookUpPlane(plane, pix, entries)
			}
		}
		return
	}
	t := (*[3 * 256]T)(table)
	for pix := m.Pix; len(pix) >= 4 && len(dst) >= 3; pix, dst = pix[4:], dst[3:] {
		dst[0], dst[1], dst[2] = t[pix[0]], t[256+int(pix[1])], t[512+int(pix[2])]
	}
}

// lookUpPlane maps one channel of 4-byte pixels through a lookup table, setting dst[i] to table[pix[4*i]].
func lookUpPlane[T any](dst []T, pix []byte, table *[256]T) {
	if len(dst) < 8 {
		for i := range dst {
			dst[i] = table[pix[4*i]]
		}
		return
	}
	for i := 0; i < len(dst); i += 8 { // unrolled to reduce bounds checks
		i = min(i, len(dst)-8) // the last group may overlap the previous one
		to, from := (*[8]T)(dst[i:i+8:i+8]), (*[32]byte)(pix[4*i:4*i+32:4*i+32])
		to[0] = table[from[0]]
		to[1] = table[from[4]]
		to[2] = table[from[8]]
		to[3] = table[from[12]]
		to[4] = table[from[16]]
		to[5] = table[from[20]]
		to[6] = table[from[24]]
		to[7] = table[from[28]]
	}
}

// opaqueGeneric is the portable (non-SIMD) implementation of StoreOpaque.
func opaqueGeneric(dst, pix []byte) {
	for i := 0; i < len(dst); i += 4 {
		binary.LittleEndian.PutUint32(dst[i:], binary.LittleEndian.Uint32(pix[i:])|255<<24)
	}
}

// spreadGrayGeneric is the portable (non-SIMD) implementation of SpreadGray.
func spreadGrayGeneric(line, gray []byte) {
	for x, v := range gray {
		binary.LittleEndian.PutUint32(line[4*x:], uint32(v)*0x01010101)
	}
}
