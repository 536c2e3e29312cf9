package fastpng

import (
	"encoding/binary"
	"hash/crc32"
	"iter"
)

// Signature is the byte sequence at the start of every PNG file.
const Signature = "\x89PNG\r\n\x1a\n"

// A Chunk is a raw PNG chunk, consisting of a length, a type, data and a checksum.
type Chunk []byte

// Type returns the four letters that name the chunk.
func (c Chunk) Type() string { return string(c[4:8]) }

// Data returns the content of the chunk.
func (c Chunk) Data() []byte { return c[8 : len(c)-4] }

// hasValidChecksum reports whether the chunk's CRC-32 matches its contents.
func (c Chunk) hasValidChecksum() bool {
	end := len(c) - 4
	return crc32.ChecksumIEEE(c[4:end]) == binary.BigEndian.Uint32(c[end:])
}

// Chunks returns the chunks that follow the signature. It stops after IEND, or before a chunk that
// is truncated. It doesn't verify checksums.
func Chunks(file []byte) iter.Seq[Chunk] {
	return func(yield func(Chunk) bool) {
		rest := file[min(len(Signature), len(file)):]
		for len(rest) >= 12 {
			size := 12 + uint64(binary.BigEndian.Uint32(rest))
			if size > uint64(len(rest)) {
				return
			}
			chunk := Chunk(rest[:size])
			if !yield(chunk) || chunk.Type() == "IEND" {
				return
			}
			rest = rest[size:]
		}
	}
}
