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

// numberFormat says what the numbers of a column stand for.
type numberFormat struct {
	typ      Type
	unit     time.Duration // of times
	scale    int           // see member
	encoding traits.Encoding
}

// isPlainFor reports whether values of the type t get the numbers as they are.
func (f *numberFormat) isPlainFor(t reflect.Type) bool {
	isInteger := t.Kind() >= reflect.Int && t.Kind() <= reflect.Uint64
	isDecimal := f.scale != 0 && isInteger && (f.typ > Uint64 || f.encoding != "")
	return t != timeType && t != durationType && !isDecimal
}

// set sets a number, a bool, a time or a pointer to one. data is one value in a slab.
func (f *numberFormat) set(to reflect.Value, data []byte) error {
	for to.Kind() == reflect.Pointer {
		to = pointToNew(to)
	}
	if f.isPlainFor(to.Type()) {
		return setNumber(to, f.typ, data)
	}
	if to.Type() == timeType || to.Type() == durationType {
		var count int64
		if err := setNumber(reflect.ValueOf(&count).Elem(), f.typ, data); err != nil {
			return err
		}
		return setCount(to, count, f.unit)
	}
	var x float64
	if err := setNumber(reflect.ValueOf(&x).Elem(), f.typ, data); err != nil {
		return err
	}
	return setDecimal(to, x, f.scale, f.encoding)
}

// setCount sets a time.Duration to a count of units, or a time.Time to so many since 1970.
func setCount(to reflect.Value, count int64, unit time.Duration) error {
	if to.Type() == durationType {
		to.SetInt(count * int64(unit))
		if to.Int()/int64(unit) != count {
			return fmt.Errorf("duration %d * %v overflows time.Duration", count, unit)
		}
		return nil
	}
	moment := time.Unix(count*int64(unit/time.Second), 0)
	if inSecond := int64(time.Second / unit); inSecond > 1 {
		moment = time.Unix(count/inSecond, count%inSecond*int64(unit))
	}
	*to.Addr().Interface().(*time.Time) = moment.UTC()
	return nil
}

// setDecimal sets an integer to the digits of a decimal, of which scale follow the point.
func setDecimal(to reflect.Value, x float64, scale int, encoding traits.Encoding) error {
	if encoding != traits.Decimal {
		return errors.New("the field is tagged decimal, but the column's type is not known to be DECIMAL in every file; use a float64 field")
	}
	digits := math.Round(x * math.Pow10(scale))
	if math.Abs(digits) >= 1e15 || digits/math.Pow10(scale) != x {
		return fmt.Errorf("decimal %v has more than 15 digits or more than %d decimal places; use a float64 field", x, scale)
	}
	return setFloat(to, digits)
}

// setNumeral sets a number from its text.
func setNumeral(to reflect.Value, text string) error {
	switch {
	case to.CanInt():
		n, err := strconv.ParseInt(text, 10, to.Type().Bits())
		to.SetInt(n)
		return err
	case to.CanUint():
		n, err := strconv.ParseUint(text, 10, to.Type().Bits())
		to.SetUint(n)
		return err
	}
	x, err := strconv.ParseFloat(text, to.Type().Bits())
	to.SetFloat(x)
	return err
}

// setList sets a slice or an array to the rows of c, or to all its values if the elements are no lists. nulls
// is as Null.Values, so it doesn't cover padding.
func (f *numberFormat) setList(to reflect.Value, c Column, nulls []bool) error {
	for to.Kind() == reflect.Pointer {
		to = pointToNew(to)
	}
	isNested := isListType(indirect(to.Type().Elem()))
	if !isNested {
		c.Rows *= c.Values()
		c.Shape = nil
	}
	if to.Kind() == reflect.Slice {
		to.Set(reflect.MakeSlice(to.Type(), c.Rows, c.Rows))
	}
	if to.Len() != c.Rows {
		return fmt.Errorf("cannot store %d items in type %v", c.Rows, to.Type())
	}
	if memory := memoryOf(to, c.Type); memory != nil && nulls == nil && f.isPlainFor(to.Type().Elem()) {
		copy(memory, c.Data)
		return nil
	}
	size := c.RowBytes()
	for i := range c.Rows {
		item := to.Index(i)
		var err error
		switch {
		case isNested:
			err = f.setList(item, c.Row(i), nulls[min(i*c.Values(), len(nulls)):])
		case i >= len(nulls) || !nulls[i]:
			err = f.set(item, c.Data[i*size:][:size])
		case item.Kind() != reflect.Pointer:
			err = errNull
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// setNumber sets a number or a bool. data is one value of the type t in a slab.
func setNumber(to reflect.Value, t Type, data []byte) error {
	if memory := memoryOf(to, t); memory != nil {
		copy(memory, data)
		return nil
	}
	value := unsafe.Pointer(&data[0])
	switch t {
	case Int8:
		return setInteger(to, *(*int8)(value))
	case Int16:
		return setInteger(to, *(*int16)(value))
	case Int32:
		return setInteger(to, *(*int32)(value))
	case Int64:
		return setInteger(to, *(*int64)(value))
	case Uint8:
		return setInteger(to, *(*uint8)(value))
	case Uint16:
		return setInteger(to, *(*uint16)(value))
	case Uint32:
		return setInteger(to, *(*uint32)(value))
	case Uint64:
		return setInteger(to, *(*uint64)(value))
	case Float16:
		return setFloat(to, float64(float16.Float32(*(*uint16)(value))))
	case BFloat16:
		return setFloat(to, float64(math.Float32frombits(uint32(*(*uint16)(value))<<16)))
	case Float32:
		return setFloat(to, float64(*(*float32)(value)))
	}
	return setFloat(to, *(*float64)(value))
}

func setInteger[T int8 | int16 | int32 | int64 | uint8 | uint16 | uint32 | uint64](to reflect.Value, n T) error {
	var fits bool
	switch {
	case to.CanInt():
		to.SetInt(int64(n))
		fits = to.Int() == int64(n) && (to.Int() < 0) == (n < 0)
	case to.CanUint():
		to.SetUint(uint64(n))
		fits = to.Uint() == uint64(n) && n >= 0
	case to.CanFloat():
		to.SetFloat(float64(n))
		// Rounding may pass the largest T, and some processors convert the result back to that. It is odd, and no float of its size is.
		fits = T(to.Float()) == n && (n%2 == 0 || math.Mod(to.Float(), 2) != 0)
	default:
		to.SetBool(n == 1)
		fits = n == 0 || n == 1
	}
	if !fits {
		return fmt.Errorf("value %v cannot be represented as %v", n, to.Type())
	}
	return nil
}

func setFloat(to reflect.Value, x float64) error {
	switch {
	case to.CanFloat() && !to.OverflowFloat(x):
		to.SetFloat(x)
		return nil
	case x != math.Trunc(x) || x < math.MinInt64 || x >= 1<<64:
		return fmt.Errorf("value %v cannot be represented as %v", x, to.Type())
	case x < 0:
		return setInteger(to, int64(x))
	}
	return setInteger(to, uint64(x))
}
