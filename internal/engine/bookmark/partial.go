package bookmark

import "math"

// PartialInput describes an input row whose output was only partly delivered to training when the state was saved.
// The rest of the output is pending. If the transform does not report which row produced each document, a
// PartialInput covers all input rows of one call instead.
//
// For example, a row produced the documents A, B and C. A and the first 100 tokens of B were delivered. WholeDocuments
// then contains C, and Pieces contains the rest of B.
//
// A resumed run transforms the row again. If the transform has changed, documents may be missing, added or different,
// so B and C are looked up by their fingerprints. A document that cannot be identified is skipped, rather than risk
// repeating one.
type PartialInput struct {
	Positions    IntSet   // the indexes of the input rows in their window (the rows that are shuffled together)
	Fingerprints []uint32 // a hash of each document, in order
	Bits         int      // how many of the lowest bits of each fingerprint are kept

	WholeDocuments IntSet  // the documents that are entirely pending, as indexes into Fingerprints
	Pieces         []Piece // the pending parts of the other documents
}

// Piece is a range of tokens within a document. Document is an index into PartialInput.Fingerprints.
type Piece struct{ Document, Offset, Length int }

// NumPendingDocuments returns the number of documents in p that have not been fully delivered to training.
func (p PartialInput) NumPendingDocuments() int {
	var split []int
	for _, piece := range p.Pieces {
		split = append(split, piece.Document)
	}
	numSplit := SetOf(split).Size() // a document may have several pieces
	return p.WholeDocuments.Size() + numSplit
}

// Size returns the number of undelivered items in p, counting each whole document and each document piece as one.
func (p PartialInput) Size() int { return p.WholeDocuments.Size() + len(p.Pieces) }

// Slice returns a copy of p restricted to the undelivered items [first, end), numbering whole documents before
// pieces. Out-of-range indexes are clamped.
func (p PartialInput) Slice(first, end int) PartialInput {
	numWhole := p.WholeDocuments.Size()
	pieceIndex := func(item int) int { return min(max(0, item-numWhole), len(p.Pieces)) }
	p.WholeDocuments = p.WholeDocuments.Slice(first, end)
	p.Pieces = p.Pieces[pieceIndex(first):pieceIndex(end)]
	return p
}

// Checkpoints identify documents by fingerprints (hashes), which may be truncated to save space. One truncated
// fingerprint cannot identify a document, but a long enough sequence of them can.
const (
	FullFingerprintBits = 32
	minFingerprintBits  = 3
	minMatchBits        = 32 // how many bits of such a sequence must agree before its documents count as identified
)

// truncateFingerprints returns a copy of p with its document hashes truncated to shrink the checkpoint. It aims to keep
// just over 2*minMatchBits in total, so that the sequence can still be matched if some documents change. For example,
// 10 documents keep 7 bits each.
func (p PartialInput) truncateFingerprints() PartialInput {
	bitsEach := 2*minMatchBits/len(p.Fingerprints) + 1
	p.Bits = min(p.Bits, max(minFingerprintBits, bitsEach))
	p.Fingerprints = lowBits(p.Fingerprints, p.Bits)
	return p
}

// lowBits returns a copy of fingerprints with each value truncated to its lowest width bits.
func lowBits(fingerprints []uint32, width int) []uint32 {
	short := make([]uint32, len(fingerprints))
	for i, f := range fingerprints {
		short[i] = f & (math.MaxUint32 >> (FullFingerprintBits - width))
	}
	return short
}
