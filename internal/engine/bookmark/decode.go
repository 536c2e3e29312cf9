package bookmark

import (
	"encoding/base64"
	"encoding/binary"
	"errors"
	"hash/crc32"

	"github.com/shardfeed/shardfeed/internal/storage"
)

// This file reads and validates the two variable-length parts of a bookmark, a stream's saved position. PendingInputs
// lists the input rows whose output training has not received. Backlog lists the rows left over after a configuration
// change. Both are stored as base64 of a sequence of bits and its CRC. encode.go writes them, and has examples.

const (
	maxNumberBits = 44      // limits the numbers, so that no sum of them overflows
	maxWindowRows = 1 << 30 // exceeds the size of any real shuffle window
)

// decode decodes the base64 text produced by encode, verifies its checksum and calls read to parse the payload. It
// returns an error if the text is corrupt or truncated.
func decode(text string, read func(*bitReader)) error {
	data, err := base64.RawURLEncoding.DecodeString(text)
	end := len(data) - crc32.Size
	hasChecksum := err == nil && end >= 0
	if !hasChecksum || crc32.Checksum(data[:end], castagnoli) != binary.LittleEndian.Uint32(data[end:]) {
		return errors.New("the saved list of unread rows is malformed or does not match its checksum")
	}
	in := bitReader{data: data[:end]}
	read(&in)
	if in.failed {
		return errors.New("the saved list of unread rows is truncated or contains an out-of-range value")
	}
	return nil
}

func (p *PendingInputs) readFrom(in *bitReader) {
	p.OutputRows = in.readIntSet()
	p.Windows = readList(in, in.readSelection)
	in.readInts(&p.Documents, &p.Omitted.Skipped, &p.Omitted.UncountedSkips)
	p.RestOfWindow = readList(in, in.readSelection)
}

func (b *Backlog) readFrom(in *bitReader) {
	b.Ranges = readList(in, in.readFileRange)
	in.readInts(&b.Next.Pass, &b.Next.File, &b.Next.Row)
	b.UsedRowNumbers = in.readIntSet()
}

// bitReader reads bits from a slice. After the first failure it returns only zeros, so callers need to check failed
// only at the end.
type bitReader struct {
	data    []byte
	numBits int  // the number of bits read so far
	failed  bool // whether the data is truncated or invalid
}

// require marks the input as invalid if ok is false.
func (in *bitReader) require(ok bool) { in.failed = in.failed || !ok }

// readList reads a length-prefixed list, calling readElement for each element. It returns nil for an empty list.
func readList[T any](in *bitReader, readElement func() T) (list []T) {
	length := in.readInt()
	for len(list) < length && !in.failed {
		list = append(list, readElement())
	}
	return list
}

func (in *bitReader) readFileRange() (r FileRange) {
	in.readInts(&r.Lanes, &r.Lane, &r.Pass, &r.From.File, &r.From.Row, &r.EndFile, &r.Partition.Below, &r.Partition.Above, &r.PackedLength)
	in.require(r.Lane < r.Lanes && r.Lanes <= MaxLanes)
	r.Windows = readList(in, in.readSelection)
	return r
}

// readSelection decodes a Selection: the file spans of a shuffle window, followed by the rows selected from it.
func (in *bitReader) readSelection() (s Selection) {
	file, totalRows := 0, 0
	s.Spans = readList(in, func() (span storage.Span) {
		file += in.readInt() // a file is written as its distance from the previous one
		span.File = file
		in.readInts(&span.Row, &span.Rows)
		totalRows += span.Rows
		in.require(file < 1<<maxNumberBits && totalRows <= maxWindowRows)
		return span
	})
	in.require(totalRows > 0)
	s.WholeRows = in.readIntSet()
	s.Partial = readList(in, in.readPartialInput)
	return s
}

// readPartialInput decodes and validates a PartialInput written by writePartialInput.
func (in *bitReader) readPartialInput() (p PartialInput) {
	p.Positions = in.readIntSet()
	p.Bits = in.readInt()
	in.require(p.Bits > 0 && p.Bits <= FullFingerprintBits)
	p.Fingerprints = readList(in, func() uint32 { return uint32(in.readBits(p.Bits)) })
	numDocuments := len(p.Fingerprints)
	p.WholeDocuments = in.readIntSet()
	outOfRange := p.WholeDocuments.Clip(numDocuments, NoLimit)
	in.require(numDocuments > 0 && len(outOfRange) == 0)
	p.Pieces = readList(in, func() (piece Piece) {
		in.readInts(&piece.Document, &piece.Offset, &piece.Length)
		in.require(piece.Document < numDocuments && piece.Length > 0)
		return piece
	})
	return p
}

// readIntSet decodes a set of integers stored as ascending ranges. It is the inverse of writeIntSet, which describes
// the format.
func (in *bitReader) readIntSet() IntSet {
	earliest := 0
	return readList(in, func() Range {
		first := earliest + in.readInt()
		length := in.readInt() + 1
		end := first + length
		in.require(end < 1<<maxNumberBits)
		earliest = end + 1 // ranges never touch
		return Range{first, end}
	})
}

// readInts reads one integer into each of fields, in order.
func (in *bitReader) readInts(fields ...*int) {
	for _, field := range fields {
		*field = in.readInt()
	}
}

// readInt reads a non-negative integer n, stored as the Elias gamma code of n+1. It returns 0 if the reader has already
// failed.
func (in *bitReader) readInt() int {
	zeros := 0
	for !in.failed && in.readBits(1) == 0 {
		zeros++
		in.require(zeros <= maxNumberBits)
	}
	if in.failed {
		return 0
	}
	nPlusOne := 1<<zeros | in.readBits(zeros) // the loop has already consumed the leading 1
	return int(nPlusOne) - 1
}

// readBits reads n bits, most significant first.
func (in *bitReader) readBits(n int) (value uint64) {
	in.require(in.numBits+n <= 8*len(in.data))
	if in.failed {
		return 0
	}
	for range n {
		bit := (in.data[in.numBits/8] >> (7 - in.numBits%8)) & 1
		value = value<<1 | uint64(bit)
		in.numBits++
	}
	return value
}
