package json

import (
	"bytes"
	"errors"
	"fmt"
	"math"
	"strconv"
	"unicode/utf8"

	"github.com/shardfeed/shardfeed/internal/base/lazy"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/text"

	"github.com/shardfeed/shardfeed/internal/encoding/jsontext"
)

// scanner reads tokens from JSON text in memory.
type scanner struct {
	text           []byte
	pos            int
	lenient        bool        // whether to replace unrepresentable values, such as 1e999, instead of failing
	pendingWarning string      // a warning that describes the most recent replacement, or ""
	unsigned       bool        // whether readNumber returns integers above MaxInt64 as uint64 bits
	numbers        numberKinds // the kinds of numbers read so far
	unescapeBuf    []byte      // a reusable buffer for unescaped strings
}

// numberKinds is a bit set of the properties of JSON numbers that determine a column's type.
type numberKinds uint8

const (
	fractional numberKinds = 1 << iota // written with a point or an exponent, or not finite
	nonFinite
	negativeInt    // a negative integer
	inexactAsFloat // an integer that float64 would round
	aboveInt64     // an integer that fits only in uint64
	exceeds64Bits
)

// hasNoExactType reports whether none of int64, uint64 and float64 can exactly represent all the numbers that k
// describes.
func (k numberKinds) hasNoExactType() bool {
	return k&inexactAsFloat != 0 && (k&(fractional|exceeds64Bits) != 0 || k&aboveInt64 != 0 && k&negativeInt != 0)
}

var (
	errUnexpectedEnd = errors.New("unexpected end of JSON value; the line or file may be truncated")
	errTooDeep       = format.Mark(fmt.Errorf("JSON value exceeds the maximum nesting depth of %d", maxDepth), format.ErrInColumn)
)

func isSpace(c byte) bool { return c == ' ' || c == '\n' || c == '\t' || c == '\r' }

// peek skips white space, and returns the next byte, or 0 at the end.
func (s *scanner) peek() byte {
	for ; s.pos < len(s.text); s.pos++ {
		if c := s.text[s.pos]; c > ' ' || !isSpace(c) {
			return c
		}
	}
	return 0
}

// expectEnd returns an error if anything other than white space remains.
func (s *scanner) expectEnd() error {
	s.peek()
	if s.pos < len(s.text) {
		return s.syntaxError("the end of the input")
	}
	return nil
}

func (s *scanner) syntaxError(want string) error {
	if s.pos >= len(s.text) {
		return errUnexpectedEnd
	}
	err := fmt.Errorf("invalid JSON: found %q, expected %s", s.text[s.pos:min(len(s.text), s.pos+10)], want)
	if isInObject := s.text[0] == '{' && s.pos > 0; isInObject && truncatedToken().Match(s.text[s.pos:]) {
		return fmt.Errorf("%w: %w", err, errUnexpectedEnd)
	}
	return err
}

// truncatedToken matches the remaining input if it ends in the middle of a number, or of a literal such as true.
var truncatedToken = lazy.Regexp(`^[-+.0-9A-Za-z]+$`)

// forEachEntry consumes the JSON object or array at the current position, whose closing bracket is end. It calls
// readEntry for each entry, which that function must consume.
func (s *scanner) forEachEntry(end byte, readEntry func() error) error {
	s.pos++
	if s.peek() == end {
		s.pos++
		return nil
	}
	for {
		if err := readEntry(); err != nil {
			return err
		}
		switch s.peek() {
		case ',':
			s.pos++
		case end:
			s.pos++
			return nil
		default:
			return s.syntaxError(fmt.Sprintf("a comma or %c", end))
		}
	}
}

func (s *scanner) expectLiteral(word string) error {
	if !bytes.HasPrefix(s.text[s.pos:], []byte(word)) {
		return s.syntaxError("a value")
	}
	s.pos += len(word)
	return nil
}

// readRawKey consumes an object key and the following colon. It returns the key without its quotes, but with escape
// sequences intact.
func (s *scanner) readRawKey() ([]byte, error) {
	s.peek()
	begin := s.pos + 1
	if _, err := s.readKey(); err != nil {
		return nil, err
	}
	return s.text[begin:bytes.LastIndexByte(s.text[:s.pos], '"')], nil
}

// readKey consumes an object key and the following colon, and returns the unescaped key.
func (s *scanner) readKey() ([]byte, error) {
	if s.peek() != '"' {
		return nil, s.syntaxError("an object key")
	}
	name, err := s.readStringSlow()
	if err != nil {
		return nil, err
	}
	if s.peek() != ':' {
		return nil, s.syntaxError("a colon")
	}
	s.pos++
	return name, nil
}

// skipValue skips the next JSON value without validating it.
func (s *scanner) skipValue() error {
	s.peek()
	if s.pos == len(s.text) {
		return errUnexpectedEnd
	}
	n := valueLength(s.text[s.pos:])
	if n == 0 {
		return s.syntaxError("a value")
	} else if n < 0 {
		n = len(s.text) - s.pos
	}
	s.pos += n
	return nil
}

// readStringSlow consumes a JSON string byte by byte, and returns its unescaped value. Unlike readStringFast, it
// returns a descriptive error for an invalid string.
func (s *scanner) readStringSlow() ([]byte, error) {
	begin := s.pos + 1
	or := byte(0)
	for i, c := range s.text[begin:] {
		or |= c
		if c == '"' {
			value := s.text[begin : begin+i]
			s.pos = begin + i + 1
			if or >= utf8.RuneSelf && !utf8.Valid(value) {
				return nil, format.Mark(text.ErrEncoding, format.ErrInColumn)
			}
			return value, nil
		}
		if c == '\\' {
			return s.readEscapedString(begin, i)
		}
		if c < ' ' {
			return nil, fmt.Errorf("invalid JSON: unescaped control character %#x in a string; write it as \\u%04x", c, c)
		}
	}
	return nil, errUnexpectedEnd
}

// readEscapedString consumes a JSON string that contains escape sequences, and returns its unescaped value. The
// contents start at offset begin, and the first backslash is at begin+i.
func (s *scanner) readEscapedString(begin, i int) ([]byte, error) {
	for end := begin + i; end < len(s.text); end++ {
		switch s.text[end] {
		case '\\':
			end++
		case '"':
			s.pos = end + 1
			return s.unescape(s.text[begin:end])
		}
	}
	return nil, errUnexpectedEnd
}

// unescape decodes the escape sequences in raw, the text between the quotes of a JSON string.
func (s *scanner) unescape(raw []byte) ([]byte, error) {
	if !utf8.Valid(raw) {
		return nil, format.Mark(text.ErrEncoding, format.ErrInColumn)
	}
	text := make([]byte, 0, len(raw))
	for len(raw) > 0 {
		i := bytes.IndexByte(raw, '\\')
		if i < 0 {
			i = len(raw)
		}
		for _, c := range raw[:i] {
			if c < ' ' {
				return nil, fmt.Errorf("invalid JSON: unescaped control character %#x in a string; write it as \\u%04x", c, c)
			}
		}
		text, raw = append(text, raw[:i]...), raw[i:]
		if len(raw) == 0 {
			break
		}
		if c := escapes[raw[1]]; c != 0 {
			text, raw = append(text, c), raw[2:]
			continue
		}
		r, ok := jsontext.ParseUnicodeEscape(raw)
		if !ok {
			return nil, fmt.Errorf("invalid JSON: bad escape sequence %q in a string", raw[:min(len(raw), 6)])
		}
		raw = raw[6:]
		if r >= 0xd800 && r < 0xe000 { // a UTF-16 surrogate
			low, ok := jsontext.ParseUnicodeEscape(raw)
			switch {
			case ok && r < 0xdc00 && low >= 0xdc00 && low < 0xe000:
				r, raw = 0x10000+(r-0xd800)<<10+(low-0xdc00), raw[6:]
			case s.lenient:
				r, s.pendingWarning = utf8.RuneError, "a string contains a lone surrogate, which is replaced with U+FFFD"
			default:
				return nil, format.Mark(fmt.Errorf(`a JSON string contains the lone surrogate \u%04x; remove it`, r), format.ErrIrregular)
			}
		}
		text = utf8.AppendRune(text, r)
	}
	return text, nil
}

// readNumber consumes a JSON number. If it is an integer that fits in int64 (or in uint64, if s.unsigned is set),
// isInt is true and the value is in i. Otherwise the value is in f.
func (s *scanner) readNumber() (i int64, f float64, isInt bool, err error) {
	begin := s.pos
	s.skipEither('-', '-')
	digits := s.pos
	n, length := s.readDigits()
	bad := length == 0 || length > 1 && s.text[digits] == '0'
	isInt = true
	if s.skipEither('.', '.') {
		_, length := s.readDigits()
		isInt, bad = false, bad || length == 0
	}
	if s.skipEither('e', 'E') {
		s.skipEither('+', '-')
		_, length := s.readDigits()
		isInt, bad = false, bad || length == 0
	}
	switch {
	case bad:
		return s.readNonFinite(begin)
	case !isInt:
		s.numbers |= fractional
	case digits > begin && length < 16:
		s.numbers |= negativeInt
		return -int64(n), 0, true, nil
	case length < 16:
		return int64(n), 0, true, nil
	default:
		i, f, isInt = s.parseLargeInteger(string(s.text[begin:s.pos]))
		return i, f, isInt, nil
	}
	if f, err = strconv.ParseFloat(string(s.text[begin:s.pos]), 64); err != nil {
		if !s.lenient {
			return 0, 0, false, format.Mark(fmt.Errorf("the number %.40s is too large for float64",
				s.text[begin:s.pos]), format.ErrIrregular)
		}
		s.pendingWarning = "a number is too large for float64, and is read as infinity"
	}
	return 0, f, false, nil
}

// parseLargeInteger parses an integer that may exceed 2⁵³, and records its range in s.numbers. The value is in i if
// isInt is true, and in f otherwise.
func (s *scanner) parseLargeInteger(text string) (i int64, f float64, isInt bool) {
	if text[0] == '-' {
		s.numbers |= negativeInt
	}
	if i, err := strconv.ParseInt(text, 10, 64); err == nil {
		if isInexactAsFloat(i) {
			s.numbers |= inexactAsFloat
		}
		return i, 0, true
	}
	f, _ = strconv.ParseFloat(text, 64)
	if strconv.FormatFloat(f, 'f', 0, 64) != text {
		s.numbers |= inexactAsFloat
	}
	u, err := strconv.ParseUint(text, 10, 64)
	if err != nil {
		s.numbers |= exceeds64Bits
		return 0, f, false
	}
	s.numbers |= aboveInt64
	return int64(u), f, s.unsigned
}

// skipEither consumes the next byte if it is a or b, and reports whether it did.
func (s *scanner) skipEither(a, b byte) bool {
	if s.pos < len(s.text) && (s.text[s.pos] == a || s.text[s.pos] == b) {
		s.pos++
		return true
	}
	return false
}

// readDigits consumes a run of decimal digits, and returns their value and count. The value wraps around on overflow.
func (s *scanner) readDigits() (n uint64, length int) {
	for i, c := range s.text[s.pos:] {
		c -= '0'
		if c > 9 {
			s.pos += i
			return n, i
		}
		n = 10*n + uint64(c)
	}
	length = len(s.text) - s.pos
	s.pos = len(s.text)
	return n, length
}

// readNonFinite parses NaN, Infinity or -Infinity at offset begin. Python writes these literals, although they are
// not valid JSON. The results are as for readNumber.
func (s *scanner) readNonFinite(begin int) (int64, float64, bool, error) {
	for word, f := range map[string]float64{"NaN": math.NaN(), "Infinity": math.Inf(1), "-Infinity": math.Inf(-1)} {
		if bytes.HasPrefix(s.text[begin:], []byte(word)) {
			s.pos = begin + len(word)
			s.numbers |= fractional | nonFinite
			return 0, f, false, nil
		}
	}
	s.pos = begin
	return 0, 0, false, s.syntaxError("a value")
}

// appendCanonicalString appends a quoted JSON string to dst, given raw, the text between its original quotes. It
// removes unnecessary escapes, so that equal strings have equal encodings.
func (s *scanner) appendCanonicalString(dst, raw []byte) ([]byte, error) {
	if bytes.IndexByte(raw, '\\') < 0 {
		return append(append(append(dst, '"'), raw...), '"'), nil
	}
	text, err := s.unescape(raw)
	if err != nil {
		return nil, err
	}
	return format.AppendJSON(dst, string(text))
}
