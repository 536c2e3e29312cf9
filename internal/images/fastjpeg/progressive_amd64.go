package fastjpeg

import (
	"image"
	"math"
)

// A block stores the coefficients of an 8×8 block in the same order as one half of a pair, but without gaps.
type block [64]int16

// blockPositions maps the zigzag index of a coefficient to its index in a block.
//
//lint:ignore U1000 only the assembly uses it
var blockPositions = func() (all [64]byte) {
	for k := range all {
		all[k] = positions[k]/16*8 + positions[k]%8
	}
	return all
}()

// A component collects the coefficients of Y, Cb or Cr from the scans of a progressive file. All sizes and
// coordinates are in blocks.
type component struct {
	sampling image.Point     // the size of an MCU
	size     image.Point     // the size of the image, without the blocks that only fill up an MCU
	region   image.Rectangle // the blocks that will be transformed
	blocks   []block         // the coefficients of region
	// nonzero has a mask for every block of the image. Bit 63-k is set if the AC coefficient with zigzag index k is not
	// zero. A refinement scan can be parsed with this mask alone, so blocks outside region need no coefficients.
	nonzero []uint64
}

// blockAt returns the coefficients of the block at (x, y), or nil if it is outside the region.
func (c *component) blockAt(x, y int) *block {
	x, y = x-c.region.Min.X, y-c.region.Min.Y
	if width := c.region.Dx(); uint(x) < uint(width) && uint(y) < uint(c.region.Dy()) {
		return &c.blocks[y*width+x]
	}
	return nil
}

// progressiveReader decodes the coefficients of a progressive JPEG file. Its buffers are reused from one file to the
// next.
type progressiveReader struct {
	scan       scanReader
	scans      []progressiveScan
	components []component
	band       bandReader
	skipped    block // receives the coefficients of blocks outside the region
}

// read decodes all scans of a file that has the given size in MCUs, and keeps the coefficients of neededMCUs. It
// reports whether the file is valid and complete. h and rest are the results of header.parse.
func (r *progressiveReader) read(h *header, rest []byte, mcus image.Point, neededMCUs image.Rectangle) (ok bool) {
	defer func() { // don't retain the file
		clear(r.scans)
		r.scan.rest = nil
	}()
	if r.scans, ok = appendScans(r.scans[:0], *h, rest); !ok || !r.allocate(h, neededMCUs, len(rest)) {
		return false
	}
	for i := range r.scans {
		if !r.readScan(&r.scans[i], mcus) {
			return false
		}
	}
	return true
}

// allocate prepares zeroed components for the image that h describes. It returns false if dataLen bytes are too few
// for an image of that size, so that a corrupt size cannot waste memory.
func (r *progressiveReader) allocate(h *header, neededMCUs image.Rectangle, dataLen int) bool {
	r.components = ensureLen(r.components, h.components())
	numBlocks := 0
	for i := range r.components {
		c, s := &r.components[i], h.blocks[i]
		blockSize := image.Pt(8*h.blocks[0].X/s.X, 8*h.blocks[0].Y/s.Y) // in pixels
		c.sampling, c.size = s, coveringCells(image.Rectangle{Max: h.size}, blockSize).Max
		c.region = image.Rect(neededMCUs.Min.X*s.X, neededMCUs.Min.Y*s.Y, neededMCUs.Max.X*s.X, neededMCUs.Max.Y*s.Y)
		numBlocks += c.size.X * c.size.Y
	}
	if numBlocks > 8*dataLen { // a DC coefficient takes at least one bit
		return false
	}
	for i := range r.components {
		c := &r.components[i]
		c.blocks, c.nonzero = ensureLen(c.blocks, c.region.Dx()*c.region.Dy()), ensureLen(c.nonzero, c.size.X*c.size.Y)
		clear(c.blocks)
		clear(c.nonzero)
	}
	return true
}

// readScan decodes one scan, and reports whether its data is valid and ends with the last block.
func (r *progressiveReader) readScan(scan *progressiveScan, mcus image.Point) bool {
	s := &r.scan
	s.restartInterval, s.restarts = scan.restartInterval, 0
	ok := s.restart(scan.data)
	if scan.first == 0 {
		ok = ok && r.readDCScan(scan, mcus)
	} else {
		ok = ok && r.readACScan(scan)
	}
	lastMarker := scan.data[len(scan.data)-1]
	return ok && s.isAtMarker(int(lastMarker))
}

// A dcBlock describes one block in the MCU of a DC scan.
type dcBlock struct {
	component       *component
	mcuSize, offset image.Point // the block of the MCU at (x, y) is at (x, y) times mcuSize, plus offset
	table           *huffmanTable
	last            *int16 // the DC coefficient of the component's previous block
}

// appendDCBlocks appends the blocks of one MCU of a DC scan to blocks. It returns nil if a Huffman table is invalid.
func (r *progressiveReader) appendDCBlocks(blocks []dcBlock, scan *progressiveScan) []dcBlock {
	for i, index := range scan.components[:scan.numComponents] {
		c, table := &r.components[index], &r.scan.tables[0][i]
		if !scan.isRefinement && !table.build(scan.huffman[i], dcCodes) {
			return nil
		}
		size := c.sampling
		if scan.numComponents == 1 {
			size = image.Pt(1, 1)
		}
		for n := range size.X * size.Y {
			blocks = append(blocks, dcBlock{c, size, image.Pt(n%size.X, n/size.X), table, &r.scan.last[i]})
		}
	}
	return blocks
}

func (r *progressiveReader) readDCScan(scan *progressiveScan, mcus image.Point) bool {
	blocks := r.appendDCBlocks(make([]dcBlock, 0, maxBlocks), scan)
	if blocks == nil {
		return false
	}
	if scan.numComponents == 1 { // an MCU is then a single block
		mcus = blocks[0].component.size
	}
	for y := range mcus.Y {
		for x := range mcus.X {
			if r.scan.isRestartDue() && !r.scan.readRestartMarker() {
				return false
			}
			if !r.readDCUnit(scan, blocks, x, y) {
				return false
			}
		}
	}
	return true
}

// readDCUnit decodes the MCU at (x, y) of a DC scan, and reports whether its data is valid.
func (r *progressiveReader) readDCUnit(scan *progressiveScan, blocks []dcBlock, x, y int) bool {
	s := &r.scan
	for i := range blocks {
		b, bits := &blocks[i], s.peek()
		value, length := int(bits>>63), 1
		if !scan.isRefinement {
			var difference int16
			difference, length = b.table.decodeDC(bits)
			value = int(*b.last) + int(difference)
			*b.last = int16(value)
		}
		if length == 0 || value != int(int16(value)) {
			return false
		}
		s.position += length
		if to := b.component.blockAt(x*b.mcuSize.X+b.offset.X, y*b.mcuSize.Y+b.offset.Y); to != nil {
			to[0] |= int16(value << (scan.shift & 15))
		}
	}
	s.mcusLeft--
	return s.position <= 8*len(s.data)
}

func (r *progressiveReader) readACScan(scan *progressiveScan) bool {
	kind := bandCodes
	if scan.isRefinement {
		kind = refinementCodes
	}
	table, c := &r.scan.tables[1][0], &r.components[scan.components[0]]
	if !table.build(scan.huffman[0], kind) {
		return false
	}
	r.band = bandReader{
		table: &table.entries[0], first: scan.first, last: scan.last, unit: 1 << scan.shift,
		mask: uint64(math.MaxUint64) >> scan.first &^ (math.MaxUint64 >> (scan.last + 1)),
	}
	for y := range c.size.Y {
		if !r.readACRow(c, y, scan.isRefinement) {
			return false
		}
	}
	return r.band.emptyBlocks == 0
}

// readACRow decodes row y of the blocks of c, and reports whether its data is valid. It splits the row at restart
// markers and at the edges of the region.
func (r *progressiveReader) readACRow(c *component, y int, isRefinement bool) bool {
	s, b := &r.scan, &r.band
	for x := 0; x < c.size.X; {
		if s.isRestartDue() && (b.emptyBlocks > 0 || !s.readRestartMarker()) {
			return false
		}
		end := c.size.X
		if s.restartInterval > 0 {
			end = min(end, x+s.mcusLeft)
		}
		to, step := c.blockAt(x, y), 2*len(block{})
		if to != nil {
			end = min(end, c.region.Max.X)
		} else {
			to, step = &r.skipped, 0
		}
		if x < c.region.Min.X {
			end = min(end, c.region.Min.X)
		}
		nonzero := c.nonzero[y*c.size.X:][x:end]
		if isRefinement {
			s.position = refineBands(b, to, step, nonzero, s.data, s.position)
		} else {
			s.position = readBands(b, to, step, nonzero, s.data, s.position)
		}
		if s.position < 0 {
			return false
		}
		s.mcusLeft -= end - x
		x = end
	}
	return true
}

// copyMCU copies the coefficients of the MCU at (x, y) into one half (0 or 1) of each pair.
func (r *progressiveReader) copyMCU(to *[maxBlocks]pair, half, x, y int) {
	pairs := to[:]
	for i := range r.components {
		c := &r.components[i]
		for v := range c.sampling.Y {
			for u := range c.sampling.X {
				interleave(&pairs[0][8*half], c.blockAt(x*c.sampling.X+u, y*c.sampling.Y+v))
				pairs = pairs[1:]
			}
		}
	}
}
