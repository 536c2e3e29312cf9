package groups

import (
	"encoding/binary"
	"hash/crc32"
	"io"
)

// This file encodes the groups of one window, which is a range of documents that are packed together. A group is a
// packed row or a bucket, and consists of pieces of documents. So that each group can be read on its own, a window's
// file has a header for each group, and then all pieces:
//
//	header: position of the group's pieces in the file (uint64), number of pieces (uint32), their CRC-32C (uint32)
//	piece:  document (uint32), offset of its first token (uint32)
//
// Numbers are little-endian.

const headerBytes, pieceBytes = 16, 8

// MaxSize is the largest Config.Size, and so the largest number of pieces in a group.
const MaxSize = 1 << 24

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// encode serializes g in the cache file format: a fixed-size header per packed row or batch, followed by their
// contents.
func (g grouping) encode() []byte {
	le := binary.LittleEndian
	numGroups := len(g.ends)
	allHeaderBytes := headerBytes * numGroups
	data := make([]byte, allHeaderBytes, allHeaderBytes+pieceBytes*len(g.pieces))
	for group := range numGroups {
		pieces := g.piecesOf(group)
		position := len(data)
		for _, p := range pieces {
			data = le.AppendUint32(data, p.document)
			data = le.AppendUint32(data, p.offset)
		}
		header := data[headerBytes*group:]
		le.PutUint64(header, uint64(position))
		le.PutUint32(header[8:], uint32(len(pieces)))
		le.PutUint32(header[12:], groupChecksum(group, data[position:]))
	}
	return data
}

// decodeGroup reads the packed row or batch with the given index from r, a cache file produced by grouping.encode. It
// returns nil if the data is unreadable or corrupt.
func decodeGroup(r io.ReaderAt, group int) []piece {
	le := binary.LittleEndian
	header := make([]byte, headerBytes)
	if _, err := r.ReadAt(header, int64(headerBytes*group)); err != nil {
		return nil
	}
	position := le.Uint64(header)
	count := le.Uint32(header[8:])
	checksum := le.Uint32(header[12:])
	if count == 0 || count > MaxSize {
		return nil
	}
	data := make([]byte, pieceBytes*count)
	if _, err := r.ReadAt(data, int64(position)); err != nil || groupChecksum(group, data) != checksum {
		return nil
	}
	pieces := make([]piece, count)
	for i := range pieces {
		encoded := data[pieceBytes*i:]
		pieces[i] = piece{document: le.Uint32(encoded), offset: le.Uint32(encoded[4:])}
	}
	return pieces
}

// groupChecksum returns the CRC-32C of a cache entry's data. It is seeded with the entry's index, so that reading the
// wrong entry is detected.
func groupChecksum(index int, data []byte) uint32 {
	return crc32.Update(uint32(index), castagnoli, data)
}
