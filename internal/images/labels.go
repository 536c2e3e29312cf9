package images

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"image"
	"math"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/platform/memory"
)

// nearestIndices returns the source column for each output column, and the source line for each output line, for a
// nearest-neighbor resize of region. The indices are relative to the region's top-left corner, after the EXIF
// orientation is applied.
func (t target) nearestIndices(region image.Rectangle) (columns, lines []int) {
	x, y := t.filters(region, 1)
	columns = x.nearestIndices()
	if t.flip {
		slices.Reverse(columns)
	}
	return columns, y.nearestIndices()
}

// decodeLabels decodes the segmentation mask s, applies its EXIF orientation, and resizes the given region into dst
// with nearest-neighbor interpolation.
func (c *codec) decodeLabels(dst []byte, s source, region image.Rectangle, out target) error {
	label, err := c.newLabelReader(s)
	if err != nil {
		return err
	}
	columns, lines := out.nearestIndices(region)
	values := make([]int64, out.width)
	for i, y := range lines {
		for k, x := range columns {
			values[k] = label(s.orientation.storedPoint(region.Min.Add(image.Pt(x, y)), s.size))
		}
		if err := putLabels(dst[i*out.width*out.typ.Size():], values, out.typ); err != nil {
			return err
		}
	}
	return nil
}

// newLabelReader decodes the segmentation mask s, and returns a function that looks up the label of a pixel. It
// returns an error for a color image without a palette.
func (c *codec) newLabelReader(s source) (func(image.Point) int64, error) {
	m, read, _, err := c.decodePixels(s, image.Rectangle{Max: s.size}, 1, false)
	if err != nil {
		return nil, err
	}
	maxLabel := byte(255)
	if s.isBilevel() {
		maxLabel = 1
	}
	switch m := m.(type) {
	case *image.Paletted:
		return func(p image.Point) int64 { return int64(m.Pix[p.Y*m.Stride+p.X]) }, nil
	case *image.Gray:
		return func(p image.Point) int64 { return int64(min(m.Pix[p.Y*m.Stride+p.X], maxLabel)) }, nil
	}
	// Check every pixel, so that whether a color mask is rejected does not depend on the crop.
	deep, buffer := newPixelReader16(m), make([]byte, 4*s.size.X)
	values, err := memory.Grow([]uint16(nil), s.size.X*s.size.Y)
	if err != nil {
		return nil, s.wrapMemoryError(err)
	}
	for y := range s.size.Y {
		line := read(buffer, 0, y)
		for x := range s.size.X {
			p := [4]uint32{uint32(line[4*x]), uint32(line[4*x+1]), uint32(line[4*x+2])}
			if deep != nil {
				p = deep(image.Pt(x, y))
			}
			if p[0] != p[1] || p[0] != p[2] {
				return nil, fmt.Errorf("cannot read a color mask as labels (found color %v); "+
					"save the mask as a palette or grayscale image, or use mode rgb with nearest interpolation "+
					"and the same size, crop and flip options as its image", p[:3])
			}
			if maxLabel == 1 {
				p[0] = min(p[0], 1)
			}
			values = append(values, uint16(p[0]))
		}
	}
	return func(p image.Point) int64 { return int64(values[p.Y*s.size.X+p.X]) }, nil
}

// isBilevel reports whether s is a 1-bit image. When used as a mask, a 1-bit image has the labels 0 and 1.
func (s source) isBilevel() bool {
	switch s.magic[:2] {
	case "\x89P":
		return bytes.HasPrefix(s.file[24:], []byte{1, 0})
	case "II", "MM":
		return tiffTag(s.file, tagBitsPerSample) <= 1 && tiffTag(s.file, tagSamplesPerPixel) <= 1
	}
	return s.magic == "P4"
}

// putLabels converts mask labels to type t, which must be in labelTypes, and writes them to dst. It returns an error
// if t cannot represent a label exactly, except that non-integer labels may be rounded to float32.
func putLabels[T int64 | uint64 | float64](dst []byte, values []T, t batch.Type) error {
	for i, v := range values {
		var stored T
		switch order := binary.NativeEndian; t {
		case batch.Uint8:
			dst[i], stored = uint8(v), T(uint8(v))
		case batch.Uint16:
			order.PutUint16(dst[2*i:], uint16(v))
			stored = T(uint16(v))
		case batch.Int16:
			order.PutUint16(dst[2*i:], uint16(int16(v)))
			stored = T(int16(v))
		case batch.Int32:
			order.PutUint32(dst[4*i:], uint32(int32(v)))
			stored = T(int32(v))
		case batch.Int64:
			order.PutUint64(dst[8*i:], uint64(int64(v)))
			// on arm64, 2⁶³ saturates to MaxInt64, which converts back to 2⁶³
			if float, isFloat := any(v).(float64); !isFloat || float < 1<<63 {
				stored = T(int64(v))
			}
		default:
			order.PutUint32(dst[4*i:], math.Float32bits(float32(v)))
			stored = T(float32(v))
			if T(int64(v)) != v {
				continue
			}
		}
		if stored != v {
			return fmt.Errorf("mask label %v cannot be represented as %v; use a different output type", v, t)
		}
	}
	return nil
}
