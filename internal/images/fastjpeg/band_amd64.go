package fastjpeg

// bandReader is the state of readBands and refineBands during an AC scan of a progressive file.
type bandReader struct {
	table       *huffmanEntry
	first, last int    // the zigzag indices of the band's first and last coefficients
	mask        uint64 // the band's bits in component.nonzero
	unit        int    // the value of the lowest bit that the scan provides
	emptyBlocks int    // the number of following blocks in which no further coefficient becomes nonzero
}

// setBits lists the set bits of each byte, counting from the most significant bit. Each list has one index per byte.
//
//lint:ignore U1000 only the assembly uses it
var setBits = func() (lists [256]uint64) {
	for b := range lists {
		for i := 7; i >= 0; i-- {
			if b&(0x80>>i) != 0 {
				lists[b] = lists[b]<<8 | uint64(i)
			}
		}
	}
	return lists
}()

// maskBytes and maskBits locate the bit of a mask like component.nonzero that belongs to each element of a block.
//
//lint:ignore U1000 only the assembly uses it
var maskBytes, maskBits = func() (bytes, bits block) {
	for k, position := range blockPositions {
		bytes[position], bits[position] = int16(7-k/8), 0x80>>(k%8)
	}
	return bytes, bits
}()

// readBands decodes the first scan of a band, for one block per element of nonzero, and updates those masks. It stores
// the coefficients in blocks that are step bytes apart, starting at to. It starts at the given bit position in data,
// which must have scanPadding bytes of spare capacity. It returns the new bit position, or -1 if the data is invalid.
//
//go:noescape
func readBands(r *bandReader, to *block, step int, nonzero []uint64, data []byte, position int) int

// refineBands is like readBands, but decodes a refinement scan. If step is 0, it discards the correction bits.
//
//go:noescape
func refineBands(r *bandReader, to *block, step int, nonzero []uint64, data []byte, position int) int

// interleave copies a block into the half of a pair that starts at to.
//
//go:noescape
func interleave(to *int16, from *block)
