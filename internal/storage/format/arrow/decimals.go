package arrow

import (
	"fmt"
	"math/big"
	"strconv"
	"strings"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage/format"
)

// floatDigits is the number of significant decimal digits that a float64 always preserves.
const floatDigits = 15

// decimalToFloat returns the float64 nearest to v / 10^scale, and reports whether it preserves all significant
// digits.
func decimalToFloat(v *big.Int, scale int32) (f float64, exact bool) {
	if scale == 0 {
		f, accuracy := v.Float64()
		return f, accuracy == big.Exact
	}
	digits := v.String()
	f, _ = strconv.ParseFloat(digits+"e"+strconv.Itoa(-int(scale)), 64)
	if digits = strings.TrimRight(digits, "0"); len(digits) <= floatDigits {
		return f, true
	}
	shortest, _, _ := strings.Cut(strconv.FormatFloat(f, 'e', -1, 64), "e")
	return f, strings.Replace(shortest, ".", "", 1) == digits
}

// readDecimals fills c with the decimals value(i) / 10^scale. It stores them as float64, or as 64-bit integers if
// only those are exact. If precision is lost, it puts a warning in the result's Note.
func readDecimals(c format.Column, value func(i int) *big.Int, scale int32) format.Column {
	floats, integers := make([]float64, c.Rows), make([]uint64, c.Rows)
	exact := true
	signed := scale == 0
	unsigned := scale == 0
	for i := range floats {
		if c.Null != nil && c.Null[i] {
			continue
		}
		v := value(i)
		f, same := decimalToFloat(v, scale)
		exact = exact && same
		signed = signed && v.IsInt64()
		unsigned = unsigned && v.IsUint64()
		floats[i] = f
		if signed {
			integers[i] = uint64(v.Int64())
		} else if unsigned {
			integers[i] = v.Uint64()
		}
	}
	c.Data = batch.Values("", floats).Data
	switch {
	case exact:
	case signed:
		c.Type, c.Data = batch.Int64, batch.Values("", integers).Data
	case unsigned:
		c.Type, c.Data = batch.Uint64, batch.Values("", integers).Data
	default:
		c.Note = fmt.Sprintf("column %q: decimals are rounded to float64 and lose precision; "+
			"to keep all digits, store them as text, or read individual rows in Python", c.Name)
	}
	return c
}
