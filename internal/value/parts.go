package value

import (
	"strconv"
	"strings"
	"time"

	"github.com/shardfeed/shardfeed/batch"
)

// Field returns the value of the last field with the given name in fields, the body of a Struct. It returns nil if
// there is none.
func Field(fields []byte, name string) (found []byte) {
	for len(fields) > 0 {
		var key, v []byte
		_, key, fields, _ = Next(fields) // a malformed value ends the loop
		v, fields = Split(fields)
		if string(key) == name && len(v) > 0 {
			found = v
		}
	}
	return found
}

// Size returns the approximate number of bytes that v occupies in a shard.
func Size(v []byte) int {
	tag, body, _, _ := Next(v) // a malformed value has no tag
	switch tag {
	case Null:
		return 0
	case Number, Numbers:
		return len(body) - 1
	case Timestamp, Date, Time, Duration, Decimal:
		return 8
	case Tensor:
		_, data := Split(body)
		return Size(data)
	case List, Fixed, Pair, Map, Named, Struct:
		n := 0
		for i := 0; len(body) > 0; i++ {
			var part []byte
			part, body = Split(body)
			if tag != Struct || i%2 == 1 { // skip field names
				n += Size(part)
			}
		}
		return n
	}
	return len(body)
}

// TimeOf decodes the body of a Timestamp, Date, Time or Duration. If the body is malformed, the unit is one
// nanosecond and the other results are zero.
func TimeOf(body []byte) (count int64, unit time.Duration, zone string) {
	var numbers [2]int64
	for i := range numbers {
		var number []byte
		_, number, body, _ = Next(body)
		if len(number) > 1 && len(number) == 1+batch.Type(number[0]).Size() {
			numbers[i] = int64(Bits(batch.Type(number[0]), number[1:]))
		}
	}
	_, name, _, _ := Next(body)
	return numbers[0], time.Duration(max(1, numbers[1])), string(name)
}

// ParseDecimal splits a decimal string into its signed digits and its scale, the number of digits after the point.
// The scale may be negative, as in 1E+3. ok is false for NaN and infinities.
func ParseDecimal(text string) (digits string, scale int, ok bool) {
	digits, power, hasPower := strings.Cut(strings.ToLower(text), "e")
	whole, fraction, _ := strings.Cut(digits, ".")
	digits = whole + fraction
	unsigned := strings.TrimPrefix(digits, "-")
	if unsigned == "" || strings.Trim(unsigned, "0123456789") != "" {
		return "", 0, false
	}
	if !hasPower {
		return digits, len(fraction), true
	}
	exponent, err := strconv.ParseInt(power, 10, 24)
	if err != nil {
		return "", 0, false
	}
	return digits, len(fraction) - int(exponent), true
}
