package bookmark

import (
	"encoding/base64"
	"encoding/binary"
	"hash/crc32"
	"math/bits"
)

// This file serializes PendingInputs and Backlog, the two variable-length parts of a bookmark, as a compact sequence of
// bits. decode.go reads them back. Checkpoints rely on this format, so it must not change.
//
// A list is written as its length, followed by its elements.

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// encode calls write to produce a bit string, appends a CRC-32C checksum and returns the result in base64.
func encode(write func(*bitWriter)) string {
	var w bitWriter
	write(&w)
	checksum := crc32.Checksum(w.data, castagnoli)
	return base64.RawURLEncoding.EncodeToString(binary.LittleEndian.AppendUint32(w.data, checksum))
}

func (p *PendingInputs) writeTo(w *bitWriter) {
	w.writeIntSet(p.OutputRows)
	w.writeSelections(p.Windows)
	w.writeInts(p.Documents, p.Omitted.Skipped, p.Omitted.UncountedSkips)
	w.writeSelections(p.RestOfWindow)
}

func (b *Backlog) writeTo(w *bitWriter) {
	w.writeInts(len(b.Ranges))
	for _, r := range b.Ranges {
		w.writeInts(r.Lanes, r.Lane, r.Pass, r.From.File, r.From.Row, r.EndFile, r.Partition.Below, r.Partition.Above, r.PackedLength)
		w.writeSelections(r.Windows)
	}
	w.writeInts(b.Next.Pass, b.Next.File, b.Next.Row)
	w.writeIntSet(b.UsedRowNumbers)
}

// bitWriter appends bits to a slice, filling each byte from its most significant bit down.
type bitWriter struct {
	data    []byte
	numBits int // the number of bits written so far
}

func (w *bitWriter) writeSelections(selections []Selection) {
	w.writeInts(len(selections))
	for _, s := range selections {
		w.writeInts(len(s.Spans))
		previousFile := 0
		for _, span := range s.Spans {
			w.writeInts(span.File-previousFile, span.Row, span.Rows)
			previousFile = span.File
		}
		w.writeIntSet(s.WholeRows)
		w.writeInts(len(s.Partial))
		for _, p := range s.Partial {
			w.writePartialInput(p)
		}
	}
}

func (w *bitWriter) writePartialInput(p PartialInput) {
	w.writeIntSet(p.Positions)
	w.writeInts(p.Bits, len(p.Fingerprints))
	for _, fingerprint := range p.Fingerprints {
		w.writeBits(uint64(fingerprint), p.Bits)
	}
	w.writeIntSet(p.WholeDocuments)
	w.writeInts(len(p.Pieces))
	for _, piece := range p.Pieces {
		w.writeInts(piece.Document, piece.Offset, piece.Length)
	}
}

// writeIntSet writes a set as a list of ranges. Each is written as its distance from its earliest possible start, and
// its length minus one. A random half of the numbers below 1000 takes about 1100 bits.
//
// For example, take the set 1, 2, 3, 7. The first range could start at 0, so it is written as (1, 2). Ranges never
// touch, so the second could start at 5, and is written as (2, 0).
func (w *bitWriter) writeIntSet(set IntSet) {
	w.writeInts(len(set))
	earliest := 0
	for _, r := range set {
		w.writeInts(r.First-earliest, r.End-r.First-1)
		earliest = r.End + 1
	}
}

// writeInts writes non-negative integers in a variable-length encoding. Each n is written as the Elias gamma code of
// n+1, so 0 becomes 1, 1 becomes 010, and 4 becomes 00101.
func (w *bitWriter) writeInts(numbers ...int) {
	for _, n := range numbers {
		digits := bits.Len64(uint64(n + 1))
		w.writeBits(0, digits-1)
		w.writeBits(uint64(n+1), digits)
	}
}

// writeBits writes the lowest n bits of value, most significant first.
func (w *bitWriter) writeBits(value uint64, n int) {
	for n > 0 {
		if w.numBits%8 == 0 {
			w.data = append(w.data, 0)
		}
		free := 8 - w.numBits%8 // the unused bits of the last byte
		width := min(n, free)   // the number of bits that go into that byte
		n -= width
		// Copy the highest unwritten bits of the value into the highest free bits of the byte.
		chunk := (value >> n) & (1<<width - 1)
		w.data[w.numBits/8] |= byte(chunk) << (free - width)
		w.numBits += width
	}
}
