package images

import (
	"fmt"
	"image"
	"image/color"

	"github.com/shardfeed/shardfeed/internal/images/fastjpeg"
	"github.com/shardfeed/shardfeed/internal/images/fastpng"
	"github.com/shardfeed/shardfeed/internal/platform/memory"
)

// A bufferSet identifies the buffers of a codec that one decoder reuses for later images.
type bufferSet int

const (
	baselineBuffers bufferSet = iota
	progressiveBuffers
	pngBuffers
	libraryBuffers // codec.pix
	noBuffers      // for Go's decoders, which allocate a new image each time
)

// withMemory calls decode, which takes size bytes in buffers to decode the image s. It returns an error instead if
// they don't fit in memory. The limits are checked only if the buffers have to grow.
func (c *codec) withMemory(s source, buffers bufferSet, size int, decode func()) error {
	if size < memory.Large || size <= c.reserved[buffers] {
		decode()
		return nil
	}
	reserve := func(size int) (done func(), err error) {
		// A decoder has several buffers, and Go rounds the address space for each one up to a multiple of 64 MiB.
		return memory.Reserve(int64(size+min(size/3, 64<<20)), 0)
	}
	done, err := reserve(max(size, c.reserved[buffers]*5/4)) // a buffer grows by at least a quarter
	if err != nil {
		// The buffers of earlier images may be in the way.
		c.jpeg, c.png, c.pix, c.sourceCopy = fastjpeg.Decoder{}, fastpng.Decoder{}, nil, nil
		clear(c.reserved[:])
		done, err = reserve(size)
	}
	if err != nil {
		return s.wrapMemoryError(err)
	}
	defer done()
	if buffers != noBuffers {
		c.reserved[buffers] = size
	}
	decode()
	return nil
}

// wrapMemoryError adds the size of s to err, an error of package memory.
func (s source) wrapMemoryError(err error) error {
	return fmt.Errorf("cannot decode an image of %d×%d pixels: %w", s.size.X, s.size.Y, err)
}

// jpegLayout returns the number of samples per pixel in a JPEG file, which is 1.5 for 4:2:0 subsampling, and whether
// the file is progressive.
func jpegLayout(file []byte) (samples float64, isProgressive bool) {
	for marker, frame := range jpegSegments(file) {
		switch marker {
		case baselineFrame, extendedFrame, progressiveFrame, arithmeticFrame, arithmeticProgressiveFrame:
			all, most := 0, 1 // the blocks of all components in a minimum coded unit, and those of the largest one
			for i := 7; i < len(frame); i += 3 {
				blocks := int(frame[i]>>4) * int(frame[i]&15)
				all, most = all+blocks, max(most, blocks)
			}
			return float64(all) / float64(most), marker == progressiveFrame || marker == arithmeticProgressiveFrame
		}
	}
	return 3, false
}

// fastJPEGBytes returns the buffers and the memory that package fastjpeg takes for s. It stores only the needed pixels.
func (s source) fastJPEGBytes(needed image.Rectangle, downscale int) (bufferSet, int) {
	samples, isProgressive := jpegLayout(s.file)
	pixels := needed.Dx() * needed.Dy()
	if !isProgressive {
		return baselineBuffers, int(samples * float64(pixels))
	}
	// A coefficient takes 2 bytes, whatever the downscaling. Each coefficient of the whole image also has a flag bit.
	coefficients := 2*pixels*downscale*downscale + s.size.X*s.size.Y/8
	return progressiveBuffers, int(samples * float64(pixels+coefficients))
}

// coefficientBytes returns the memory in which libjpeg-turbo collects the scans of s, if it is a progressive JPEG file.
func (s source) coefficientBytes() int {
	if samples, isProgressive := jpegLayout(s.file); isProgressive {
		return int(2 * samples * float64(s.size.X*s.size.Y))
	}
	return 0
}

// fastPNGBytes returns the memory that package fastpng takes for s: the compressed data, the filtered rows and the
// pixels. It returns 0 for the files that the package rejects at their header.
func (s source) fastPNGBytes() int {
	if s.file[pngDepth] != 8 || s.file[pngInterlace] != 0 {
		return 0
	}
	perPixel := 1 + 1
	switch s.file[pngColorType] {
	case fastpng.GrayAlpha:
		perPixel = 2 + 4
	case fastpng.RGB:
		perPixel = 3 + 4
	case fastpng.RGBA:
		perPixel = 4 + 4
	}
	return len(s.file) + perPixel*s.size.X*s.size.Y
}

// libwebpBytes returns the memory that decoding s with libwebp takes, or 0 if the library is missing.
func (s source) libwebpBytes() int {
	if _, err := findWebP(); err != nil {
		return 0
	} else if splitWebP(s.file).lossless { // the library has its own copy of the pixels
		return 8 * s.size.X * s.size.Y
	}
	return 4 * s.size.X * s.size.Y
}

// standardJPEGBytes returns the memory that package image/jpeg takes for s.
func (s source) standardJPEGBytes() int {
	samples, _ := jpegLayout(s.file)
	if s.isCMYK {
		samples += 4 // the planes are converted to a second image
	}
	return int(samples*float64(s.size.X*s.size.Y)) + 2*s.coefficientBytes() // package jpeg has coefficients of 4 bytes
}

// decodedBytes returns the memory that format.decode takes for s.
func (s source) decodedBytes() int {
	pixels := s.size.X * s.size.Y
	if s.format == jpegFormat {
		return s.standardJPEGBytes()
	}
	size := 4 * pixels
	if _, isPalette := s.colorModel.(color.Palette); isPalette {
		size = pixels
	}
	switch s.colorModel {
	case color.GrayModel:
		size = pixels
	case color.Gray16Model:
		size = 2 * pixels
	case color.RGBA64Model, color.NRGBA64Model:
		size = 8 * pixels
	}
	switch {
	case s.format == pngFormat && s.file[pngInterlace] != 0:
		return 2 * size // each pass is a separate image
	case s.format == webpFormat && !splitWebP(s.file).lossless && s.isRGB():
		return 3 * pixels / 2
	case s.magic[:2] == "II" || s.magic[:2] == "MM":
		return size + 3*size/tiffBlocks(s.file) // the buffer for a block grows by doubling
	}
	return size
}
