package csv

import (
	"bytes"
	"encoding/binary"
	"errors"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/csvscan"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
)

// fieldType is the type of the values in a column.
type fieldType int

const (
	typeNull fieldType = iota
	typeBool
	typeInt
	typeFloat
	typeText
	typeUint
)

// fieldTypeNames holds the name of each fieldType, as used in Options.Types and in messages.
var fieldTypeNames = []string{"null", "bool", "int64", "float64", "string", "uint64"}

// fieldTypeOf returns the CSV field type that corresponds to the type of column c.
func fieldTypeOf(c format.Column) fieldType {
	switch {
	case c.Kind == "":
		return typeNull
	case c.Kind == ipcfile.Bool:
		return typeBool
	case c.Kind != ipcfile.Number:
		return typeText
	case c.Type == batch.Int64:
		return typeInt
	case c.Type == batch.Uint64:
		return typeUint
	}
	return typeFloat
}

// traits is a bit set of the properties of a field that matter for type inference. The traits of a column are the
// union over its fields. A null has no traits.
type traits uint16

const (
	hasBool         traits = 1 << iota
	hasInteger             // an integer that fits in int64 or uint64
	hasMinus               // a negative integer
	hasUnsigned            // an integer that fits only in uint64
	hasHuge                // an integer that fits in neither int64 nor uint64
	hasLeadingZeros        // an unsigned integer with leading zeros
	hasFloat               // a fraction, an exponent, or infinity
	hasPoint               // a decimal point
	hasComma               // a decimal comma
	hasInexact             // a number whose integer part float64 would round
	hasExtreme             // a number that overflows or underflows float64
	hasText                // any other text
	hasPadding             // an unsigned integer with leading zeros and at least three digits
	hasHundreds            // an integer of at least 100; only columnStats records this trait

	hasNumber = hasInteger | hasHuge | hasFloat
	hasLarge  = hasUnsigned | hasHuge | hasInexact | hasExtreme
)

// fieldType returns the narrowest type that can represent all values with the traits t.
func (t traits) fieldType() fieldType {
	fitsFloat := t&^(typeFloat.allowedTraits()&^hasInexact) == 0
	mixesDecimalMarks := t&hasPoint != 0 && t&hasComma != 0
	if t&hasFloat != 0 && fitsFloat && !mixesDecimalMarks {
		return typeFloat
	}
	for _, to := range []fieldType{typeNull, typeBool, typeInt, typeUint} {
		if t&^to.allowedTraits() == 0 {
			return to
		}
	}
	return typeText
}

// isPaddedID reports whether the values with the traits t are identifiers such as 007, which must keep their leading
// zeros. Integers of at most two digits are not, because months, days and hours are written that way.
func (t traits) isPaddedID() bool {
	const hasBoth = hasLeadingZeros | hasHundreds
	return t&hasPadding != 0 || t&(hasBoth|hasFloat) == hasBoth
}

// inferredType is like fieldType, but keeps zero-padded identifiers as text.
func (t traits) inferredType() fieldType {
	if t.isPaddedID() {
		return typeText
	}
	return t.fieldType()
}

// leadingZeroTraits returns the traits that an integer has because of its leading zeros. A sign marks a quantity of fixed
// width, such as +0123, which is an ordinary number.
func leadingZeroTraits(numDigits int, isSigned bool) traits {
	switch {
	case isSigned:
		return 0
	case numDigits > 2:
		return hasLeadingZeros | hasPadding
	}
	return hasLeadingZeros
}

// allowedTraits returns the traits that a value may have and still be parsed as type t.
func (t fieldType) allowedTraits() traits {
	const hasAnyInteger = hasInteger | hasLeadingZeros | hasPadding | hasHundreds | hasInexact
	switch t {
	case typeNull:
		return 0
	case typeBool:
		return hasBool
	case typeInt:
		return hasAnyInteger | hasMinus
	case typeUint:
		return hasAnyInteger | hasUnsigned
	case typeFloat:
		return ^(hasBool | hasExtreme | hasText)
	}
	return ^traits(0)
}

// notation specifies how numbers and nulls are written in a CSV file.
type notation struct {
	decimal     byte // the decimal mark; 0 accepts both a period and a comma
	thousands   string
	nulls       []string  // additional strings that mean null, in columns of any type
	nullNumbers []float64 // additional numbers that mean null in numeric columns, however they are written
}

// addNull adds an item of na_values. As in pandas, a number such as -999 matches by value in a numeric column, and
// also matches "-999" and "-999.0" in a text column.
func (n *notation) addNull(item string) {
	item = strings.TrimSpace(item) // fields are compared without their padding
	n.nulls = append(n.nulls, item)
	t, _, value := (&notation{decimal: '.'}).parse([]byte(item))
	if !t.isExactNumber() {
		return
	}
	n.nullNumbers = append(n.nullNumbers, value)
	plain := strconv.FormatFloat(value, 'f', -1, 64)
	if value != math.Trunc(value) {
		n.nulls = append(n.nulls, plain)
	} else if !math.IsInf(value, 0) {
		n.nulls = append(n.nulls, plain, plain+".0")
	}
}

// isExactNumber reports whether a field with the traits t is a number that can be compared as a float64. Neighboring
// large integers cannot, because they round to the same value.
func (t traits) isExactNumber() bool { return t&hasNumber != 0 && t&(hasInexact|hasExtreme) == 0 }

func (n *notation) isNull(text []byte) bool {
	return n.nulls != nil && slices.Contains(n.nulls, string(bytes.TrimSpace(text)))
}

// parse classifies the field text, and returns its traits, which are 0 for a null. integer holds the bits of an
// integer or boolean value, and float holds any numeric value as a float64.
func (n *notation) parse(text []byte) (t traits, integer uint64, float float64) {
	if len(text) == 0 || n.isNull(text) {
		return 0, 0, 0
	}
	t, integer, float = n.parseValue(text)
	if slices.Contains(n.nullNumbers, float) && t.isExactNumber() {
		return 0, 0, 0
	}
	return t, integer, float
}

// parseWhole parses a field with the trait hasFloat as an integer, if its value is whole. pandas writes 12.0 in a column
// that has nulls, and R writes 1e+05. For any other field, the result is that of parse.
func (n *notation) parseWhole(field []byte) (t traits, integer uint64, float float64) {
	t, integer, float = n.parse(field)
	if bytes.ContainsAny(field, "eE") {
		if t.isExactNumber() && float == math.Trunc(float) && math.Abs(float) < 1<<53 {
			return parseInteger(strconv.FormatFloat(float, 'f', 0, 64))
		}
		return t, integer, float
	}
	text := bytes.TrimRight(bytes.TrimSpace(field), "0")
	endsInMark := len(text) > 1 && n.decimalMarkTrait(text[len(text)-1]) != 0
	if !endsInMark || n.decimal == 0 && guessThousandsSeparator(field) != "" {
		return t, integer, float
	}
	return n.parseValue(text[:len(text)-1])
}

// parseValue is like parse, but ignores na_values. text must not be empty.
func (n *notation) parseValue(text []byte) (t traits, integer uint64, float float64) {
	digits, mark := text, -1
	if text[0] == '-' {
		digits = text[1:]
	}
	for i, c := range digits {
		if c-'0' <= 9 {
			integer = 10*integer + uint64(c-'0')
		} else if mark < 0 && n.decimalMarkTrait(c) != 0 {
			mark = i
		} else {
			return n.parseSlow(text)
		}
	}
	switch {
	case len(digits) > 19 || mark == 0 || mark == len(digits)-1:
		return n.parseSlow(text)
	case integer > 1<<53 && mark > 0 && mark < 16 && digits[mark] == '.':
		float, ok := csvscan.Scale(integer, mark+1-len(digits))
		if !ok {
			return n.parseSlow(text)
		} else if text[0] == '-' {
			float = -float
		}
		return hasFloat | hasPoint, 0, float
	case integer > 1<<53:
		return n.parseSlow(text)
	case mark > 0: // both operands are exact, so the quotient is rounded correctly
		t = hasFloat | n.decimalMarkTrait(digits[mark])
		float = float64(integer) / math.Pow10(len(digits)-1-mark)
		integer = 0
	case digits[0] == '0' && len(digits) > 1:
		t, float = hasInteger|leadingZeroTraits(len(digits), text[0] == '-'), float64(integer)
	default:
		t, float = hasInteger, float64(integer)
	}
	if text[0] != '-' {
		return t, integer, float
	} else if integer != 0 {
		t |= hasMinus
	}
	return t, -integer, -float
}

// decimalMarkTrait returns hasPoint or hasComma if c is a valid decimal mark in this notation, and 0 otherwise.
func (n *notation) decimalMarkTrait(c byte) traits {
	switch {
	case c == '.' && n.decimal != ',':
		return hasPoint
	case c == ',' && n.decimal != '.':
		return hasComma
	}
	return 0
}

// parseSlow is the general case of parseValue, and has the same results. It handles every field that is not a short,
// simple number.
func (n *notation) parseSlow(field []byte) (t traits, integer uint64, float float64) {
	field = bytes.TrimSpace(field)
	switch string(field) {
	case "", "NA", "N/A", "NaN", "nan", "NAN", "null", "NULL", "None", "#N/A", "n/a", "-nan", "-NaN", "<NA>":
		return 0, 0, 0
	}
	if value, ok := parseBool(field); ok {
		return hasBool, value, float64(value)
	}
	startsLikeText := field[0] > '9' && field[0]|0x20 != 'i' // an i may start "inf"
	if startsLikeText || field[0] == ',' || field[len(field)-1] == ',' {
		return hasText, 0, 0
	}
	text := string(field)
	if n.thousands != "" {
		text = n.stripThousands(string(field))
	}
	exponent, nonzero := false, false // "inf" counts as an exponent
	for _, c := range []byte(text) {
		switch {
		case c-'0' <= 9:
			nonzero = nonzero || c != '0' && !exponent
		case c == '-' || c == '+':
		case n.decimalMarkTrait(c) != 0:
			t |= hasFloat | n.decimalMarkTrait(c)
		case strings.IndexByte("einfty", c|0x20) >= 0:
			t, exponent = t|hasFloat, true
		default:
			return hasText, 0, 0
		}
	}
	if t&hasComma != 0 {
		text = strings.Replace(text, ",", ".", 1)
	}
	if t == 0 {
		if t, integer, float = parseInteger(text); t != hasHuge {
			return t, integer, float
		}
	}
	float, err := strconv.ParseFloat(text, 64)
	switch {
	case errors.Is(err, strconv.ErrSyntax):
		return hasText, 0, 0
	case err != nil || float == 0 && nonzero:
		t |= hasExtreme
	case !exponent && math.Abs(float) >= 1<<53:
		whole, _, _ := strings.Cut(strings.TrimLeft(text, "+-0"), ".")
		shortest := t != hasHuge && whole == strconv.FormatFloat(math.Abs(float), 'f', -1, 64)
		if !shortest && whole != strconv.FormatFloat(math.Abs(float), 'f', 0, 64) {
			t |= hasInexact
		}
	}
	return t, 0, float
}

// parseBool parses "true" as 1 and "false" as 0, in lower, upper or title case. It avoids branching on the value,
// which the CPU could not predict.
func parseBool(field []byte) (value uint64, ok bool) {
	value = uint64(5 - len(field))
	if value > 1 {
		return 0, false
	}
	word := binary.BigEndian.Uint32(field)
	switch uint64(word)<<8 | uint64(field[len(field)-1]) ^ [2]uint64{0x66616c7365, 0x7472756565}[value] { // "false" and "truee"
	case 0, 0x20 << 32, 0x2020202020:
		return value, true
	}
	return 0, false
}

// parseInteger parses an optionally signed decimal integer, and returns its traits, its bits and its float64 value.
// The traits are hasHuge if text is not a valid 64-bit integer.
func parseInteger(text string) (t traits, integer uint64, float float64) {
	digits, minus := strings.CutPrefix(text, "-")
	if !minus {
		digits = strings.TrimPrefix(text, "+")
	}
	integer, err := strconv.ParseUint(digits, 10, 64)
	if err != nil || minus && integer > 1<<63 {
		return hasHuge, 0, 0
	}
	t, float = hasInteger, float64(integer)
	if float == 1<<64 || uint64(float) != integer {
		t |= hasInexact
	}
	if digits[0] == '0' && len(digits) > 1 {
		t |= leadingZeroTraits(len(digits), len(digits) < len(text))
	}
	switch {
	case minus && integer != 0:
		return t | hasMinus, -integer, -float
	case minus:
		return t, 0, -float
	case integer > math.MaxInt64:
		t |= hasUnsigned
	}
	return t, integer, float
}

// noBreakSpaces replaces the no-break spaces that spreadsheets use as thousands separators with ordinary spaces.
var noBreakSpaces = strings.NewReplacer("\u00a0", " ", "\u202f", " ")

// stripThousands removes the thousands separators from text, provided that exactly three digits follow the last
// separator.
func (n *notation) stripThousands(text string) string {
	if n.thousands == " " {
		text = noBreakSpaces.Replace(text)
	}
	i := strings.LastIndex(text, n.thousands)
	if i <= 0 {
		return text
	}
	if last := text[i+len(n.thousands):]; len(last)-len(strings.TrimLeft(last, "0123456789")) != 3 {
		return text
	}
	return strings.ReplaceAll(text, n.thousands, "")
}

// traitsOf classifies field for type inference, accepting both a period and a comma as the decimal mark.
func traitsOf(field []byte) traits {
	t, _, _ := new(notation).parse(field)
	return t
}

func isNumericField(field []byte) bool { return traitsOf(field)&hasNumber != 0 }

func isTextField(field []byte) bool { return traitsOf(field) == hasText }
