// Package baseline decodes a part of a baseline JPEG file, with the same pixels as libjpeg-turbo.
//
// It reads all Huffman codes, so it notices damage outside the part too. Only the blocks of the
// part are transformed and converted to RGB. It is a fast path for processors with AVX2, and needs no
// library. It declines any file that is unusual or damaged, and the caller then asks a complete decoder.
package baseline
