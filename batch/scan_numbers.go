package batch

import (
	"errors"
	"fmt"
	"math"
	"reflect"
	"time"
	"unsafe"

	"github.com/shardfeed/shardfeed/internal/encoding/float16"
	"github.com/shardfeed/shardfeed/internal/rows/traits"
)

// This file converts the values of numeric columns to Go values for Scan.

// A numberDecoder converts the values of a numeric column to Go numbers, times or fixed-point decimals.
type numberDecoder struct {
	typ      Type            // the column's element type
	unit     time.Duration   // the unit of a time or duration column, otherwise 0
	scale    int             // number of decimal places, if the field is tagged decimal
	encoding traits.Encoding // "" for ordinary numbers; traits.Decimal if all files stored them as decimals
	wasText  bool            // whether the current row was parsed from JSON or CSV
}

// isPlainConversion reports whether the column's values can be stored in type t as ordinary numbers, without being
// converted to times or scaled as fixed-point decimals.
func (d *numberDecoder) isPlainConversion(t reflect.Type) bool {
	if t == timeType || t == durationType {
		return false
	}
	isIntegerField := t.Kind() >= reflect.Int && t.Kind() <= reflect.Uint64
	if isDecimalField := isIntegerField && d.scale != 0; isDecimalField {
		// With scale 2, such a field stores 12.34 as 1234. A column of ordinary integers is taken to be in that form
		// already, so it is copied unchanged. Any other column needs the decimal conversion.
		isIntegerColumn := d.typ <= Uint64 // the integer types are declared first
		return isIntegerColumn && d.encoding == ""
	}
	return true
}

// set decodes the single column value in data into dst, which is a number, a bool, a time or a pointer to one of these.
func (d *numberDecoder) set(dst reflect.Value, data []byte) error {
	for dst.Kind() == reflect.Pointer {
		dst = allocElem(dst)
	}
	if d.wasText && dst.CanFloat() && trySetRoundedFloat(dst, d.typ, data) {
		return nil
	}
	if d.isPlainConversion(dst.Type()) {
		return setNumber(dst, d.typ, data)
	}
	if dst.Type() == timeType || dst.Type() == durationType {
		var count int64
		if err := setNumber(reflect.ValueOf(&count).Elem(), d.typ, data); err != nil {
			return err
		}
		return setTimeFromCount(dst, count, d.unit)
	}
	// dst is an integer field that is tagged decimal.
	var x float64
	if err := setNumber(reflect.ValueOf(&x).Elem(), d.typ, data); err != nil {
		return err
	}
	return setDecimal(dst, x, d.scale, d.encoding)
}

// setList copies c into a slice or an array. If dst is a list of lists, each element receives one row of c.
// Otherwise dst receives all values, flattened.
//
// nulls[i] reports whether value i is null. Values beyond the end of nulls, such as padding, are not null.
func (d *numberDecoder) setList(dst reflect.Value, c Column, nulls []bool) error {
	for dst.Kind() == reflect.Pointer {
		dst = allocElem(dst)
	}
	if isNested := isListType(indirect(dst.Type().Elem())); !isNested {
		return d.setFlatList(dst, c.Data, c.Rows*c.Values(), nulls)
	}
	if err := setLength(dst, c.Rows); err != nil {
		return err
	}
	for i := range c.Rows {
		firstValue := min(i*c.Values(), len(nulls))
		if err := d.setList(dst.Index(i), c.Row(i), nulls[firstValue:]); err != nil {
			return err
		}
	}
	return nil
}

// setFlatList decodes count values from data into dst, a one-dimensional slice or array. nulls marks the values that
// are null, which is an error unless dst's elements are pointers.
func (d *numberDecoder) setFlatList(dst reflect.Value, data []byte, count int, nulls []bool) error {
	if err := setLength(dst, count); err != nil {
		return err
	}
	memory := rawBytes(dst, d.typ) // dst's bytes; nil unless its elements have exactly the column's type
	if memory != nil && nulls == nil && d.isPlainConversion(dst.Type().Elem()) {
		copy(memory, data)
		return nil
	}
	size := d.typ.Size()
	for i := range count {
		item := dst.Index(i)
		if isNull := i < len(nulls) && nulls[i]; isNull {
			if item.Kind() != reflect.Pointer {
				return errNull
			}
			continue // the pointer stays nil
		}
		if err := d.set(item, data[i*size:][:size]); err != nil {
			return err
		}
	}
	return nil
}

// setLength sets dst to a new slice of length n. If dst is an array, it returns an error unless the array's length is
// n.
func setLength(dst reflect.Value, n int) error {
	if dst.Kind() == reflect.Slice {
		dst.Set(reflect.MakeSlice(dst.Type(), n, n))
	}
	if dst.Len() != n {
		return arrayLengthError(n, dst.Type())
	}
	return nil
}

// arrayLengthError returns an error stating that a list of n items does not match the length of the given array type.
func arrayLengthError(n int, array reflect.Type) error {
	return fmt.Errorf("cannot store a list of %d items in array type %v; use a slice, "+
		"or an array of the same length as the list", n, array)
}

// setNumber interprets data as a single value of type t and stores it in dst, which is a number or a bool.
func setNumber(dst reflect.Value, t Type, data []byte) error {
	if memory := rawBytes(dst, t); memory != nil { // dst has exactly type t
		copy(memory, data)
		return nil
	}
	value := unsafe.Pointer(&data[0])
	switch t {
	case Int8:
		return setInteger(dst, *(*int8)(value))
	case Int16:
		return setInteger(dst, *(*int16)(value))
	case Int32:
		return setInteger(dst, *(*int32)(value))
	case Int64:
		return setInteger(dst, *(*int64)(value))
	case Uint8:
		return setInteger(dst, *(*uint8)(value))
	case Uint16:
		return setInteger(dst, *(*uint16)(value))
	case Uint32:
		return setInteger(dst, *(*uint32)(value))
	case Uint64:
		return setInteger(dst, *(*uint64)(value))
	case Float16:
		return setFloat(dst, float64(float16.Float32(*(*uint16)(value))))
	case BFloat16:
		return setFloat(dst, float64(math.Float32frombits(uint32(*(*uint16)(value))<<16)))
	case Float32:
		return setFloat(dst, float64(*(*float32)(value)))
	}
	return setFloat(dst, *(*float64)(value))
}

// trySetRoundedFloat stores the number in data, of type t, in the float dst, rounding it as strconv.ParseFloat would
// round its decimal text. It handles only 64-bit integers and conversions from float64 to float32. It returns false in
// all other cases, or if the value is out of range.
func trySetRoundedFloat(dst reflect.Value, t Type, data []byte) bool {
	switch value := unsafe.Pointer(&data[0]); {
	case t == Int64:
		setRoundedInteger(dst, *(*int64)(value))
	case t == Uint64:
		setRoundedInteger(dst, *(*uint64)(value))
	case t == Float64 && dst.Kind() == reflect.Float32:
		x, ok := traits.TextFloat32(*(*float64)(value))
		dst.SetFloat(float64(x))
		return ok
	default:
		return false
	}
	return true
}

// setRoundedInteger sets dst, a float32 or float64, to the representable value nearest to n.
func setRoundedInteger[T int64 | uint64](dst reflect.Value, n T) {
	if dst.Kind() == reflect.Float32 {
		dst.SetFloat(float64(float32(n))) // converting to float64 first would round twice
	} else {
		dst.SetFloat(float64(n))
	}
}

// setInteger stores n in dst, which is a number or a bool. It returns an error if dst cannot represent n exactly.
func setInteger[T int8 | int16 | int32 | int64 | uint8 | uint16 | uint32 | uint64](dst reflect.Value, n T) error {
	var fits bool
	switch {
	case dst.CanInt():
		dst.SetInt(int64(n))
		sameSign := (dst.Int() < 0) == (n < 0) // a large uint64 turns negative as an int64
		fits = dst.Int() == int64(n) && sameSign
	case dst.CanUint():
		dst.SetUint(uint64(n))
		fits = dst.Uint() == uint64(n) && n >= 0
	case dst.CanFloat():
		dst.SetFloat(float64(n))
		fits = T(dst.Float()) == n
		// That round trip can miss one case: MaxInt64 (2^63-1) rounds up to 2^63, which some processors convert
		// back to MaxInt64. The maximum of every T is odd, so check that an odd number has stayed odd.
		if fits && n%2 != 0 {
			fits = math.Mod(dst.Float(), 2) != 0
		}
	default:
		dst.SetBool(n == 1)
		fits = n == 0 || n == 1
	}
	if !fits {
		return fmt.Errorf("value %v cannot be represented as %v", n, dst.Type())
	}
	return nil
}

// setFloat stores x in dst, which is a number or a bool. It returns an error if dst cannot represent x exactly, except
// that rounding to float32 is allowed.
func setFloat(dst reflect.Value, x float64) error {
	if dst.CanFloat() && !dst.OverflowFloat(x) {
		dst.SetFloat(x)
		return nil
	}
	// dst is an integer, a bool, or a float32 that x overflows. The last case fails the range check below.
	isInteger := x == math.Trunc(x) // false for NaN
	fitsIn64Bits := x >= math.MinInt64 && x < 1<<64
	switch {
	case !isInteger || !fitsIn64Bits:
		return fmt.Errorf("value %v cannot be represented as %v", x, dst.Type())
	case x < 0:
		return setInteger(dst, int64(x))
	}
	return setInteger(dst, uint64(x))
}

// setTimeFromCount sets dst to count*unit if it is a time.Duration, or to count*unit after the Unix epoch if it is a
// time.Time.
func setTimeFromCount(dst reflect.Value, count int64, unit time.Duration) error {
	if dst.Type() == durationType {
		dst.SetInt(count * int64(unit))
		if overflowed := dst.Int()/int64(unit) != count; overflowed {
			return fmt.Errorf("value %d (in units of %v) is out of range for time.Duration, which is limited to about 292 years", count, unit)
		}
		return nil
	}
	var moment time.Time
	if unitsPerSecond := int64(time.Second / unit); unitsPerSecond > 1 {
		seconds, extraUnits := count/unitsPerSecond, count%unitsPerSecond
		moment = time.Unix(seconds, extraUnits*int64(unit))
	} else { // the unit is a second or longer
		moment = time.Unix(count*int64(unit/time.Second), 0)
	}
	*dst.Addr().Interface().(*time.Time) = moment.UTC()
	return nil
}

// setDecimal stores x in the integer dst as a fixed-point number with scale decimal places: 12.34 with scale 2 becomes
// 1234. It returns an error if encoding is not traits.Decimal or if x has too many digits.
func setDecimal(dst reflect.Value, x float64, scale int, encoding traits.Encoding) error {
	if encoding != traits.Decimal {
		return errors.New("the integer field has a decimal tag, but its column is not known to be DECIMAL in every file; " +
			"change the field's type to float64")
	}
	unscaled := math.Round(x * math.Pow10(scale))
	isExact := unscaled/math.Pow10(scale) == x
	if math.Abs(unscaled) >= 1e15 || !isExact { // a float64 preserves only 15 decimal digits
		return fmt.Errorf("value %v has too many digits for a field tagged as a decimal "+
			"(at most 15 digits, including %d decimal places); use a float64 field", x, scale)
	}
	return setFloat(dst, unscaled)
}
