package format

import "bytes"

// A Spelling says which other texts stand for the same value as a text in a column. Programs write one value in several
// ways in CSV files: pandas writes 12 as 12.0 if its column has a null, and true as True. Category and hash codes are
// computed from the canonical text, so that they don't depend on the program.
//
// The rules are a stored format, because hash codes depend on them.
type Spelling uint8

const (
	Verbatim   Spelling = iota // every text is its own value
	PointCells                 // CSV cells whose decimal mark is a period
	CommaCells                 // CSV cells whose decimal mark may be a comma
)

// Canonical returns the canonical text of a value. That is an integer without spaces and without a fraction of zeros, or
// a boolean in lower case. Any other text is returned unchanged, including an integer with leading zeros. The result is
// never longer than text, and must not be modified.
func (s Spelling) Canonical(text []byte) []byte {
	if s == Verbatim || len(text) == 0 {
		return text
	}
	cell := text
	if cell[0] == ' ' || cell[len(cell)-1] == ' ' {
		cell = bytes.Trim(cell, " ")
	}
	switch string(cell) {
	case "true", "True", "TRUE":
		return trueText
	case "false", "False", "FALSE":
		return falseText
	case "":
		return text
	}
	sign := 0
	if cell[0] == '-' {
		sign = 1
	}
	end := sign
	for end < len(cell) && cell[end]-'0' <= 9 {
		end++
	}
	digits, fraction := cell[sign:end], cell[end:]
	switch {
	case len(digits) == 0, digits[0] == '0' && len(digits) > 1:
		return text
	case len(fraction) == 0:
		return cell
	case !s.isZeroFraction(fraction):
		return text
	case digits[0] == '0': // -0.0
		return digits
	case s == CommaCells && len(digits) <= 3 && len(fraction) == len(".000"): // may be a thousand
		return text
	}
	return cell[:end]
}

var trueText, falseText = []byte("true"), []byte("false")

// isZeroFraction reports whether text is a decimal mark followed by one or more zeros.
func (s Spelling) isZeroFraction(text []byte) bool {
	isMark := text[0] == '.' || text[0] == ',' && s == CommaCells
	return isMark && len(text) > 1 && len(bytes.TrimLeft(text[1:], "0")) == 0
}

// mayRespell is a fast, conservative test of whether Canonical changes any of the texts that are concatenated in data.
func (s Spelling) mayRespell(data []byte) bool {
	for _, c := range []byte(". TF") {
		if bytes.IndexByte(data, c) >= 0 {
			return s != Verbatim
		}
	}
	return s == CommaCells && bytes.IndexByte(data, ',') >= 0
}

// Respell returns c with the canonical text of each row, and reports whether any row has changed.
func (c Column) Respell() (_ Column, isChanged bool) {
	if !c.Ragged() || !c.Spelling.mayRespell(c.Data) {
		return c, false
	}
	var data []byte
	var offsets []int32
	for row := range c.Rows {
		begin := c.Offsets[row]
		text := c.Data[begin:c.Offsets[row+1]]
		canonical := c.Spelling.Canonical(text)
		if !isChanged {
			if bytes.Equal(canonical, text) {
				continue
			}
			isChanged = true
			data = append(make([]byte, 0, len(c.Data)), c.Data[:begin]...)
			offsets = append(make([]int32, 0, c.Rows+1), c.Offsets[:row+1]...)
		}
		data = append(data, canonical...)
		offsets = append(offsets, int32(len(data)))
	}
	if isChanged {
		c.Data, c.Offsets = data, offsets
	}
	return c, isChanged
}
