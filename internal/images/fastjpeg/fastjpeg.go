// Package fastjpeg decodes a rectangular region of a baseline or progressive JPEG file, producing the same pixels as
// libjpeg-turbo.
//
// It reads all Huffman codes, so it also detects corruption outside the region, but it only transforms the blocks
// inside the region and converts them to RGB. It is a fast path for CPUs with AVX2, and needs no external library. It
// rejects unusual or corrupt files, and the caller then falls back to a full decoder.
//
// A block is 8×8 samples of one color component. An MCU (minimum coded unit, or "unit" in the assembly) consists of
// the blocks of all components that cover the same pixels. Huffman codes vary in length, so an MCU can only be
// located by reading all earlier ones (scan_amd64.go). Decoder.Decode discards the coefficients of the MCUs outside
// the region. It transforms the remaining MCUs two at a time (idct_amd64.go), into one plane per component.
// Decoder.Line then upsamples the chroma and converts to RGB, one line at a time.
//
// For example, a 640×480 image with 4:2:0 subsampling has 40×30 MCUs of 16×16 pixels. The region from (32, 32) to
// (96, 96) covers 4×4 of them. Because chroma is interpolated from neighboring samples, Decode widens the region by
// one pixel on each side, and transforms 6×6 of the 1,200 MCUs.
//
// A progressive file spreads each block's coefficients over several scans (script_amd64.go), so the region's
// coefficients are kept until the last scan has been read (progressive_amd64.go). They are then transformed in the
// same way.
package fastjpeg
