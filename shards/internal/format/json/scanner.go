package json

import (
	"bytes"
	"errors"
	"fmt"
	"math"
	"strconv"
	"unicode/utf8"

	"github.com/shardfeed/shardfeed/internal/base/lazy"
	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/format/text"
)

// scanner reads tokens from JSON text in memory.
type scanner struct {
	text     []byte
	at       int
	lenient  bool        // whether to replace unrepresentable values, such as 1e999, instead of failing
	changed  string      // a warning that describes the most recent replacement, or ""
	unsigned bool        // whether readNumber returns integers above MaxInt64 as uint64 bits
	numbers  numberKinds // the kinds of numbers read so far
	decoded  []byte      // a reusable buffer for unescaped strings
}

// numberKinds is a bit set of the properties of JSON numbers that determine a column's type.
type numberKinds uint8

const (
	fractional numberKinds = 1 << iota // written with a point or an exponent, or not finite
	nonFinite
	belowZero  // a negative integer
	noFloat    // an integer that float64 would round
	aboveInt64 // an integer that fits only in uint64
	beyond64
)

// hasNoExactType reports whether none of int64, uint64 and float64 can exactly represent all the numbers that k
// describes.
func (k numberKinds) fitNoType() bool {
	return k&noFloat != 0 && (k&(fractional|beyond64) != 0 || k&aboveInt64 != 0 && k&belowZero != 0)
}

var (
	errEnd  = errors.New("unexpected end of JSON value; the line or file may be truncated")
	errDeep = format.Mark(fmt.Errorf("JSON value exceeds the maximum nesting depth of %d", maxDepth), format.ErrInColumn)
)

func isSpace(c byte) bool { return c == ' ' || c == '\n' || c == '\t' || c == '\r' }

// peek skips white space, and returns the next byte, or 0 at the end.
func (s *scanner) peek() byte {
	for ; s.at < len(s.text); s.at++ {
		if c := s.text[s.at]; c > ' ' || !isSpace(c) {
			return c
		}
	}
	return 0
}

// expectEnd returns an error if anything other than white space remains.
func (s *scanner) end() error {
	s.peek()
	if s.at < len(s.text) {
		return s.unexpected("the end of the input")
	}
	return nil
}

func (s *scanner) unexpected(want string) error {
	if s.at >= len(s.text) {
		return errEnd
	}
	err := fmt.Errorf("invalid JSON: found %q, expected %s", s.text[s.at:min(len(s.text), s.at+10)], want)
	if isInObject := s.text[0] == '{' && s.at > 0; isInObject && unfinishedWord().Match(s.text[s.at:]) {
		return fmt.Errorf("%w: %w", err, errEnd)
	}
	return err
}

// truncatedToken matches the remaining input if it ends in the middle of a number, or of a literal such as true.
var unfinishedWord = lazy.Regexp(`^[-+.0-9A-Za-z]+$`)

// forEachEntry consumes the JSON object or array at the current position, whose closing bracket is end. It calls
// readEntry for each entry, which that function must consume.
func (s *scanner) each(end byte, item func() error) error {
	s.at++
	if s.peek() == end {
		s.at++
		return nil
	}
	for {
		if err := item(); err != nil {
			return err
		}
		switch s.peek() {
		case ',':
			s.at++
		case end:
			s.at++
			return nil
		default:
			return s.unexpected(fmt.Sprintf("a comma or %c", end))
		}
	}
}

func (s *scanner) word(word string) error {
	if !bytes.HasPrefix(s.text[s.at:], []byte(word)) {
		return s.unexpected("a value")
	}
	s.at += len(word)
	return nil
}

// readRawKey consumes an object key and the following colon. It returns the key without its quotes, but with escape
// sequences intact.
func (s *scanner) name() ([]byte, error) {
	s.peek()
	begin := s.at + 1
	if _, err := s.key(); err != nil {
		return nil, err
	}
	return s.text[begin:bytes.LastIndexByte(s.text[:s.at], '"')], nil
}

// readKey consumes an object key and the following colon, and returns the unescaped key.
func (s *scanner) key() ([]byte, error) {
	if s.peek() != '"' {
		return nil, s.unexpected("an object key")
	}
	name, err := s.anyString()
	if err != nil {
		return nil, err
	}
	if s.peek() != ':' {
		return nil, s.unexpected("a colon")
	}
	s.at++
	return name, nil
}

// skipValue skips the next JSON value without validating it.
func (s *scanner) skipValue() error {
	s.peek()
	if s.at == len(s.text) {
		return errEnd
	}
	n := valueLength(s.text[s.at:])
	if n == 0 {
		return s.unexpected("a value")
	} else if n < 0 {
		n = len(s.text) - s.at
	}
	s.at += n
	return nil
}

// readStringSlow consumes a JSON string byte by byte, and returns its unescaped value. Unlike readStringFast, it
// returns a descriptive error for an invalid string.
func (s *scanner) anyString() ([]byte, error) {
	begin := s.at + 1
	or := byte(0)
	for i, c := range s.text[begin:] {
		or |= c
		if c == '"' {
			value := s.text[begin : begin+i]
			s.at = begin + i + 1
			if or >= utf8.RuneSelf && !utf8.Valid(value) {
				return nil, format.Mark(text.ErrEncoding, format.ErrInColumn)
			}
			return value, nil
		}
		if c == '\\' {
			return s.escaped(begin, i)
		}
		if c < ' ' {
			return nil, fmt.Errorf("invalid JSON: unescaped control character %#x in a string; write it as \\u%04x", c, c)
		}
	}
	return nil, errEnd
}

// readEscapedString consumes a JSON string that contains escape sequences, and returns its unescaped value. The
// contents start at offset begin, and the first backslash is at begin+i.
func (s *scanner) escaped(begin, i int) ([]byte, error) {
	for end := begin + i; end < len(s.text); end++ {
		switch s.text[end] {
		case '\\':
			end++
		case '"':
			s.at = end + 1
			return s.unescape(s.text[begin:end])
		}
	}
	return nil, errEnd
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
		r, ok := codeUnit(raw)
		if !ok {
			return nil, fmt.Errorf("invalid JSON: bad escape sequence %q in a string", raw[:min(len(raw), 6)])
		}
		raw = raw[6:]
		if r >= 0xd800 && r < 0xe000 { // a UTF-16 surrogate
			low, ok := codeUnit(raw)
			switch {
			case ok && r < 0xdc00 && low >= 0xdc00 && low < 0xe000:
				r, raw = 0x10000+(r-0xd800)<<10+(low-0xdc00), raw[6:]
			case s.lenient:
				r, s.changed = utf8.RuneError, "a string contains a lone surrogate, which is replaced with U+FFFD"
			default:
				return nil, format.Mark(fmt.Errorf(`a JSON string contains the lone surrogate \u%04x; remove it`, r), format.ErrIrregular)
			}
		}
		text = utf8.AppendRune(text, r)
	}
	return text, nil
}

// parseUnicodeEscape parses a \uXXXX escape at the start of raw. It returns the UTF-16 code unit, and whether the
// escape is valid.
func codeUnit(raw []byte) (rune, bool) {
	if len(raw) < 6 || raw[0] != '\\' || raw[1] != 'u' {
		return 0, false
	}
	var r rune
	for _, c := range raw[2:6] {
		switch {
		case c-'0' <= 9:
			r = r<<4 | rune(c-'0')
		case (c|0x20)-'a' <= 5:
			r = r<<4 | rune((c|0x20)-'a'+10)
		default:
			return 0, false
		}
	}
	return r, true
}

// readNumber consumes a JSON number. If it is an integer that fits in int64 (or in uint64, if s.unsigned is set),
// isInt is true and the value is in i. Otherwise the value is in f.
func (s *scanner) number() (i int64, f float64, whole bool, err error) {
	begin := s.at
	s.skip('-', '-')
	digits := s.at
	n, length := s.digits()
	bad := length == 0 || length > 1 && s.text[digits] == '0'
	whole = true
	if s.skip('.', '.') {
		_, length := s.digits()
		whole, bad = false, bad || length == 0
	}
	if s.skip('e', 'E') {
		s.skip('+', '-')
		_, length := s.digits()
		whole, bad = false, bad || length == 0
	}
	switch {
	case bad:
		return s.notFinite(begin)
	case !whole:
		s.numbers |= fractional
	case digits > begin && length < 16:
		s.numbers |= belowZero
		return -int64(n), 0, true, nil
	case length < 16:
		return int64(n), 0, true, nil
	default:
		i, f, whole = s.large(string(s.text[begin:s.at]))
		return i, f, whole, nil
	}
	if f, err = strconv.ParseFloat(string(s.text[begin:s.at]), 64); err != nil {
		if !s.lenient {
			return 0, 0, false, format.Mark(fmt.Errorf("the number %.40s is too large for float64",
				s.text[begin:s.at]), format.ErrIrregular)
		}
		s.changed = "a number is too large for float64, and is read as infinity"
	}
	return 0, f, false, nil
}

// parseLargeInteger parses an integer that may exceed 2⁵³, and records its range in s.numbers. The value is in i if
// isInt is true, and in f otherwise.
func (s *scanner) large(text string) (i int64, f float64, whole bool) {
	if text[0] == '-' {
		s.numbers |= belowZero
	}
	if i, err := strconv.ParseInt(text, 10, 64); err == nil {
		if floatRounds(i) {
			s.numbers |= noFloat
		}
		return i, 0, true
	}
	f, _ = strconv.ParseFloat(text, 64)
	if strconv.FormatFloat(f, 'f', 0, 64) != text {
		s.numbers |= noFloat
	}
	u, err := strconv.ParseUint(text, 10, 64)
	if err != nil {
		s.numbers |= beyond64
		return 0, f, false
	}
	s.numbers |= aboveInt64
	return int64(u), f, s.unsigned
}

// skipEither consumes the next byte if it is a or b, and reports whether it did.
func (s *scanner) skip(a, b byte) bool {
	if s.at < len(s.text) && (s.text[s.at] == a || s.text[s.at] == b) {
		s.at++
		return true
	}
	return false
}

// readDigits consumes a run of decimal digits, and returns their value and count. The value wraps around on overflow.
func (s *scanner) digits() (n uint64, length int) {
	for i, c := range s.text[s.at:] {
		c -= '0'
		if c > 9 {
			s.at += i
			return n, i
		}
		n = 10*n + uint64(c)
	}
	length = len(s.text) - s.at
	s.at = len(s.text)
	return n, length
}

// readNonFinite parses NaN, Infinity or -Infinity at offset begin. Python writes these literals, although they are
// not valid JSON. The results are as for readNumber.
func (s *scanner) notFinite(begin int) (int64, float64, bool, error) {
	for word, f := range map[string]float64{"NaN": math.NaN(), "Infinity": math.Inf(1), "-Infinity": math.Inf(-1)} {
		if bytes.HasPrefix(s.text[begin:], []byte(word)) {
			s.at = begin + len(word)
			s.numbers |= fractional | nonFinite
			return 0, f, false, nil
		}
	}
	s.at = begin
	return 0, 0, false, s.unexpected("a value")
}

// appendCanonicalString appends a quoted JSON string to dst, given raw, the text between its original quotes. It
// removes unnecessary escapes, so that equal strings have equal encodings.
func (s *scanner) quote(to, raw []byte) ([]byte, error) {
	if bytes.IndexByte(raw, '\\') < 0 {
		return append(append(append(to, '"'), raw...), '"'), nil
	}
	text, err := s.unescape(raw)
	if err != nil {
		return nil, err
	}
	return format.AppendJSON(to, string(text))
}
