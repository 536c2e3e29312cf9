// Package baseline decodes a part of a baseline JPEG file, with the same pixels as libjpeg-turbo.
//
// It reads all Huffman codes, so it notices damage outside the part too. Only the blocks of the
// part are transformed and converted to RGB. It is a fast path for processors with AVX2, and needs no
// library. It declines any file that is unusual or damaged, and the caller then asks a complete decoder.
//
// A block is 8×8 samples of one component, and a unit is JPEG's MCU: the blocks of all components
// that cover the same pixels. Their Huffman codes vary in length, so a unit can only be found by
// reading those before it (scan_amd64.go). Decoder.Decode drops the coefficients of the units outside
// the part. It transforms the others two at a time (idct_amd64.go), into a plane for each component.
// Decoder.Line then upsamples the chroma and converts to RGB, for one line at a time.
//
// Take a photo of 640×480 pixels with 4:2:0 subsampling, which has 40×30 units of 16×16 pixels, and the
// part from (32, 32) to (96, 96). It covers 4×4 units. But chroma is interpolated from neighboring
// samples, so Decode widens it by a pixel on each side, and transforms 6×6 of the 1,200 units.
package baseline
