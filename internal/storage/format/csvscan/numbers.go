package csvscan

import (
	"encoding/binary"
	"math"
	"math/bits"
)

// Window is the maximum number of bytes that the number parsers may read from the start of a field.
const Window = 80

// Number is text that starts with a number.
type Number [Window]byte

var powersOfTen = [16]uint64{1, 1e1, 1e2, 1e3, 1e4, 1e5, 1e6, 1e7, 1e8}

// loadWord returns the 8 bytes at the given offset as a little-endian word, with ASCII digits converted to the values
// 0 to 9.
func (t *Number) loadWord(offset uint) uint64 {
	return binary.LittleEndian.Uint64(t[offset%64:]) ^ '0'*ones
}

// nonDigitMask returns 0 if all bytes of word are digit values (0 to 9). Otherwise, the lowest set bit of the result
// lies in the first non-digit byte.
func nonDigitMask(word uint64) uint64 { return (word + (0x80-10)*ones | word) & (0x80 * ones) }

// countLeadingDigits returns the number of consecutive digit values (0 to 9) in word, starting from its lowest byte.
func countLeadingDigits(word uint64) uint { return uint(bits.TrailingZeros64(nonDigitMask(word))) / 8 }

// value returns the decimal number formed by the first n bytes of word, each of which is a digit value from 0
// to 9.
func value(word uint64, n uint) uint64 {
	word <<= 64 - 8*n
	word = word * (10<<8 + 1) >> 8 & 0x00ff00ff00ff00ff
	word = word * (100<<16 + 1) >> 16 & 0x0000ffff0000ffff
	return word * (10000<<32 + 1) >> 32
}

// minusSignLen returns 1 if the byte at the given offset is a minus sign, and 0 otherwise.
func (t *Number) minusSignLen(offset uint) uint {
	if t[offset%64] == '-' {
		return 1
	}
	return 0
}

// Int parses the first size bytes as an int64, and returns its bits. It accepts only an optional minus sign followed
// by digits without leading zeros.
func (t *Number) Int(size uint) (n uint64, ok bool) {
	minus := t.minusSignLen(0)
	digits, word := size-minus, t.loadWord(minus)
	if digits-1 >= 19 || byte(word) == 0 && digits > 1 {
		return 0, false
	}
	first := (digits-1)%8 + 1
	word <<= (64 - 8*first) % 64
	n, wrong := value(word, 8), nonDigitMask(word)
	for at := minus + first; at < size; at += 8 {
		word = t.loadWord(at)
		n, wrong = n*1e8+value(word, 8), wrong|nonDigitMask(word)
	}
	return n ^ -uint64(minus) + uint64(minus), wrong|n>>63 == 0
}

// Float parses the first size bytes as a float64, rounding as strconv.ParseFloat does, and returns its bits. It
// accepts most numbers with 1 to 15 digits before the decimal mark, no leading zeros, and up to 19 significant
// digits. Pass a digit as mark to reject fractions.
func (t *Number) Float(size uint, mark byte) (float uint64, ok bool) {
	minus := t.minusSignLen(0)
	word := t.loadWord(minus)
	digits := countLeadingDigits(word)
	if digits == 0 || uint(byte(word))|(digits-2)>>8 == 0 { // detects a leading zero without branching on the first digit
		return 0, false
	}
	n, at, exponent := value(word, digits), minus+digits, 0
	if digits == 8 {
		word = t.loadWord(at)
		k := countLeadingDigits(word)
		n, at, digits = n*powersOfTen[k%16]+value(word, k), at+k, digits+k
		if k == 8 {
			return 0, false
		}
	}
	if at < size && t[at%64] == mark {
		first := at + 1
		for at = first; ; at += 8 {
			word = t.loadWord(at)
			if nonDigitMask(word) != 0 || at+8 >= size || at > 24 {
				break
			}
			n = n*1e8 + value(word, 8)
		}
		k := countLeadingDigits(word)
		n, at = n*powersOfTen[k%16]+value(word, k), at+k
		exponent = -int(at - first)
		if at == first || digits+at-first > 19 && !t.hasOnlyZeros(minus, at-19, mark) {
			return 0, false
		}
	}
	if at < size {
		negative, sign := t.minusSignLen(at+1), uint(0)
		if (t[(at+1)%64]-'+')&^2 == 0 { // + or -
			sign = 1
		}
		word = t.loadWord(at + 1 + sign)
		k := countLeadingDigits(word)
		if t[at%64]|0x20 != 'e' || k == 0 {
			return 0, false
		}
		exponent, at = exponent+int(value(word, k))*(1-2*int(negative)), at+1+sign+k
	}
	f, ok := Scale(n, exponent)
	return math.Float64bits(f) | uint64(minus)<<63, ok && at == size
}

// hasOnlyZeros reports whether t[from:to] contains only '0' characters and the decimal mark.
func (t *Number) hasOnlyZeros(from, to uint, mark byte) bool {
	for _, c := range t[from:to] {
		if c != '0' && c != mark {
			return false
		}
	}
	return true
}
