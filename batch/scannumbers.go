package batch

import (
	"errors"
	"fmt"
	"math"
	"reflect"
	"strconv"
	"time"
	"unsafe"

	"github.com/shardfeed/shardfeed/internal/encoding/float16"
	"github.com/shardfeed/shardfeed/internal/rows/traits"
)

// This file converts the values of numeric columns to Go values for Scan.

// A numberFormat describes how to interpret a column's numbers: as plain numbers, times or decimals.
type numberFormat struct {
	typ      Type
	unit     time.Duration   // the unit of a time or duration column, otherwise 0
	scale    int             // number of decimal places, if the field is tagged decimal
	encoding traits.Encoding // traits.Decimal if the file stored the numbers as decimals
}

// isPlainFor reports whether type t receives the numbers unchanged, without a time or decimal conversion.
func (f *numberFormat) isPlainFor(t reflect.Type) bool {
	if t == timeType || t == durationType {
		return false
	}
	isIntegerField := t.Kind() >= reflect.Int && t.Kind() <= reflect.Uint64
	if isDecimalField := isIntegerField && f.scale != 0; isDecimalField {
		// Such a field stores 12.34 as 1234. A column of ordinary integers is taken to be in that form already.
		isIntegerColumn := f.typ <= Uint64 // the integer types are declared first
		return isIntegerColumn && f.encoding == ""
	}
	return true
}

// set stores one column value, given as raw bytes, in a number, a bool, a time or a pointer to one.
func (f *numberFormat) set(dst reflect.Value, data []byte) error {
	for dst.Kind() == reflect.Pointer {
		dst = pointToNew(dst)
	}
	if f.isPlainFor(dst.Type()) {
		return setNumber(dst, f.typ, data)
	}
	if dst.Type() == timeType || dst.Type() == durationType {
		var count int64
		if err := setNumber(reflect.ValueOf(&count).Elem(), f.typ, data); err != nil {
			return err
		}
		return setTimeFromCount(dst, count, f.unit)
	}
	var x float64
	if err := setNumber(reflect.ValueOf(&x).Elem(), f.typ, data); err != nil {
		return err
	}
	return setDecimal(dst, x, f.scale, f.encoding)
}

// setTimeFromCount sets a time.Duration to count*unit, or a time.Time to count*unit after the Unix epoch.
func setTimeFromCount(dst reflect.Value, count int64, unit time.Duration) error {
	if dst.Type() == durationType {
		dst.SetInt(count * int64(unit))
		if dst.Int()/int64(unit) != count {
			return fmt.Errorf("duration %d * %v overflows time.Duration", count, unit)
		}
		return nil
	}
	var moment time.Time
	if perSecond := int64(time.Second / unit); perSecond > 1 {
		moment = time.Unix(count/perSecond, count%perSecond*int64(unit))
	} else { // the unit is a second or longer
		moment = time.Unix(count*int64(unit/time.Second), 0)
	}
	*dst.Addr().Interface().(*time.Time) = moment.UTC()
	return nil
}

// setDecimal sets an integer to the unscaled value of decimal x. For example, 12.34 with scale 2 becomes 1234.
func setDecimal(dst reflect.Value, x float64, scale int, encoding traits.Encoding) error {
	if encoding != traits.Decimal {
		return errors.New("a struct field tagged decimal requires a column of type DECIMAL in every file; " +
			"use a float64 field")
	}
	digits := math.Round(x * math.Pow10(scale))
	if math.Abs(digits) >= 1e15 || digits/math.Pow10(scale) != x {
		return fmt.Errorf("decimal %v has more than 15 digits or more than %d decimal places; use a float64 field", x, scale)
	}
	return setFloat(dst, digits)
}

// parseNumber sets a number from its text.
func parseNumber(dst reflect.Value, text string) error {
	switch {
	case dst.CanInt():
		n, err := strconv.ParseInt(text, 10, dst.Type().Bits())
		dst.SetInt(n)
		return err
	case dst.CanUint():
		n, err := strconv.ParseUint(text, 10, dst.Type().Bits())
		dst.SetUint(n)
		return err
	}
	x, err := strconv.ParseFloat(text, dst.Type().Bits())
	dst.SetFloat(x)
	return err
}

// setList copies c into a slice or an array. If dst is a list of lists, each element receives one row of c.
// Otherwise dst receives all values, flattened. nulls flags the values that are null. It may end early,
// for example before padding; the remaining values are not null.
func (f *numberFormat) setList(dst reflect.Value, c Column, nulls []bool) error {
	for dst.Kind() == reflect.Pointer {
		dst = pointToNew(dst)
	}
	isNested := isListType(indirect(dst.Type().Elem()))
	if !isNested { // flatten c, so that each value is a row of its own
		c.Rows *= c.Values()
		c.Shape = nil
	}
	if dst.Kind() == reflect.Slice {
		dst.Set(reflect.MakeSlice(dst.Type(), c.Rows, c.Rows))
	}
	if dst.Len() != c.Rows {
		return fmt.Errorf("cannot store %d items in type %v", c.Rows, dst.Type())
	}
	memory := memoryOf(dst, c.Type) // dst's bytes; nil unless its elements have exactly the column's type
	if memory != nil && nulls == nil && f.isPlainFor(dst.Type().Elem()) {
		copy(memory, c.Data)
		return nil
	}
	size := c.RowBytes()
	for i := range c.Rows {
		item := dst.Index(i)
		isNull := i < len(nulls) && nulls[i] // only meaningful if item is a single value
		var err error
		switch {
		case isNested:
			firstValue := min(i*c.Values(), len(nulls))
			err = f.setList(item, c.Row(i), nulls[firstValue:])
		case !isNull:
			err = f.set(item, c.Data[i*size:][:size])
		case item.Kind() == reflect.Pointer:
			// The pointer represents the null by staying nil.
		default:
			err = errNull
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// setNumber stores a value of type t, given as raw bytes, in a number or a bool.
func setNumber(dst reflect.Value, t Type, data []byte) error {
	if memory := memoryOf(dst, t); memory != nil { // dst has exactly type t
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

// setInteger stores n in a number or a bool. It fails if dst cannot represent n exactly.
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

// setFloat stores x in a number or a bool. A float32 may round it; other types must represent it exactly.
func setFloat(dst reflect.Value, x float64) error {
	switch {
	case dst.CanFloat() && !dst.OverflowFloat(x):
		dst.SetFloat(x)
		return nil
	case x != math.Trunc(x) || x < math.MinInt64 || x >= 1<<64:
		return fmt.Errorf("value %v cannot be represented as %v", x, dst.Type())
	case x < 0:
		return setInteger(dst, int64(x))
	}
	return setInteger(dst, uint64(x))
}
