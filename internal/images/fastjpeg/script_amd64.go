package fastjpeg

import "bytes"

// This file parses the scan headers of a progressive file (ITU-T T.81, annex G), which libjpeg calls its scan script.

const (
	maxDCShift = 13 // libjpeg's limit
	maxACShift = 4  // keeps a coefficient of 11 bits within an int16; encoders use at most 3
)

// A progressiveScan contains some bits of some coefficients of each block. A DC scan has coefficient 0 of one or more
// components. An AC scan has a band of the other coefficients of a single component.
type progressiveScan struct {
	first, last     int  // the zigzag indices of the band's first and last coefficients
	shift           int  // the number of low bits that are left to later scans
	isRefinement    bool // whether the scan adds one bit to the coefficients of an earlier scan
	numComponents   int
	components      [3]int    // the indices of the scan's components in the frame header
	huffman         [3][]byte // the definition of each component's Huffman table
	restartInterval int
	data            []byte // the compressed data, up to and including the marker that ends the scan
}

// missingBits contains, for each coefficient of each component, the number of low bits that no scan has provided yet.
type missingBits [3][64]byte

const allBits = 0xff // the value in missingBits before a coefficient's first scan

// appendScans appends all scans of a progressive file to scans. h and rest are the results of header.parse.
//
// It returns false unless the scans provide every bit of every coefficient exactly once, because libjpeg estimates
// missing coefficients from the neighboring blocks. This rule also limits the number of scans to about 1,000.
func appendScans(scans []progressiveScan, h header, rest []byte) ([]progressiveScan, bool) {
	var missing missingBits
	for c := range h.components() {
		for k := range missing[c] {
			missing[c][k] = allBits
		}
	}
	for ok := !h.hasUnknownJFIF; ok; rest, ok = h.parseToScan(rest) {
		scan, isValid := h.currentScan()
		end := findEndOfScan(rest)
		if !isValid || end < 0 || !missing.subtract(&scan) {
			break
		}
		scan.data, rest = rest[:end+2], rest[end:]
		scans = append(scans, scan)
		if rest[1] == eoi {
			return scans, missing == missingBits{}
		}
	}
	return scans, false
}

// currentScan describes the scan whose header was parsed last, and reports whether its parameters are valid.
func (h *header) currentScan() (s progressiveScan, ok bool) {
	s.numComponents, s.restartInterval = len(h.scan)/2-1, h.restartInterval
	selection := h.scan[2*s.numComponents:]
	previousShift := int(selection[2] >> 4)
	s.first, s.last, s.shift = int(selection[0]), int(selection[1]), int(selection[2]&15)
	s.isRefinement = previousShift > 0
	for i := range s.numComponents {
		id, tables := h.scan[2*i], h.scan[2*i+1]
		for h.frame[3*s.components[i]] != id {
			s.components[i]++
		}
		if s.first == 0 {
			s.huffman[i] = h.huffman[0][tables>>4]
		} else {
			s.huffman[i] = h.huffman[1][tables&15]
		}
		needsTable := s.first > 0 || !s.isRefinement
		if needsTable && s.huffman[i] == nil {
			return s, false
		}
	}
	if s.isRefinement && s.shift != previousShift-1 {
		return s, false
	}
	if s.first == 0 {
		return s, s.last == 0 && s.shift <= maxDCShift
	}
	isValidBand := s.first <= s.last && s.last < 64
	return s, isValidBand && s.numComponents == 1 && s.shift <= maxACShift
}

// subtract records the bits that scan s provides, and reports whether they are the next ones of their coefficients.
func (m *missingBits) subtract(s *progressiveScan) bool {
	want := byte(allBits)
	if s.isRefinement {
		want = byte(s.shift + 1)
	}
	for _, c := range s.components[:s.numComponents] {
		if s.first > 0 && m[c][0] == allBits { // the first DC scan must precede the AC scans
			return false
		}
		for k := s.first; k <= s.last; k++ {
			if m[c][k] != want {
				return false
			}
			m[c][k] = byte(s.shift)
		}
	}
	return true
}

// findEndOfScan returns the index of the first marker in data that is not a restart marker, or -1 if there is none.
func findEndOfScan(data []byte) int {
	for at := 0; ; at++ {
		i := bytes.IndexByte(data[at:], 0xff)
		if at += i; i < 0 || at+1 == len(data) {
			return -1
		}
		next := data[at+1]
		isRestart := rst0 <= next && next <= rst7
		if next != 0 && next != 0xff && !isRestart {
			return at
		}
	}
}
