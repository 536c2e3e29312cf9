package batch

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"reflect"
	"slices"
	"strings"
	"unsafe"

	"github.com/shardfeed/shardfeed/internal/encoding/float16"
)

// setList sets a slice or an array to the rows of c, or to all its values if the elements are no lists. nulls
// is as Null.Values, so it doesn't cover padding.
func setList(to reflect.Value, c Column, nulls []bool) error {
	if kind := to.Type().Elem().Kind(); kind != reflect.Slice && kind != reflect.Array {
		c.Rows *= c.Values()
		c.Shape = nil
	}
	if to.Kind() == reflect.Slice {
		to.Set(reflect.MakeSlice(to.Type(), c.Rows, c.Rows))
	}
	if to.Len() != c.Rows {
		return fmt.Errorf("%d items don't fit %v", c.Rows, to.Type())
	}
	if memory := memoryOf(to, c.Type); memory != nil && nulls == nil {
		copy(memory, c.Data)
		return nil
	}
	size := c.RowBytes()
	for i := range c.Rows {
		item := to.Index(i)
		var err error
		switch {
		case isList(item):
			err = setList(item, c.Row(i), nulls[min(i*c.Values(), len(nulls)):])
		case i >= len(nulls) || !nulls[i]:
			err = setNumber(item, c.Type, c.Data[i*size:][:size])
		case item.Kind() != reflect.Pointer:
			err = errNull
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// setNumber sets a number, a bool or a pointer to one. data is one value of the type t in a slab.
func setNumber(to reflect.Value, t Type, data []byte) error {
	if to.Kind() == reflect.Pointer {
		to = pointToNew(to)
	}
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
		return fmt.Errorf("%v doesn't fit %v", n, to.Type())
	}
	return nil
}

func setFloat(to reflect.Value, x float64) error {
	switch {
	case to.CanFloat() && !to.OverflowFloat(x):
		to.SetFloat(x)
		return nil
	case x != math.Trunc(x) || x < math.MinInt64 || x >= 1<<64:
		return fmt.Errorf("%v doesn't fit %v", x, to.Type())
	case x < 0:
		return setInteger(to, int64(x))
	}
	return setInteger(to, uint64(x))
}

// parseJSON is json.Unmarshal with the rules of Scan.
func parseJSON(to reflect.Value, text []byte) error {
	var value any
	if err := json.Unmarshal(text, &value); err != nil {
		return fmt.Errorf("%v needs JSON, so use a string or []byte for text or bytes: %w", to.Type(), err)
	}
	if err := checkJSON(value, to.Type()); err != nil {
		return err
	}
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.UseNumber() // a float64 in an interface would round large integers
	return decoder.Decode(to.Addr().Interface())
}

// checkJSON finds what encoding/json would accept in silence: a null that t has no nil for, and a list of another
// length than its array.
func checkJSON(value any, t reflect.Type) (err error) {
	if value == nil && !slices.Contains([]reflect.Kind{reflect.Pointer, reflect.Slice, reflect.Map, reflect.Interface}, t.Kind()) {
		return errNull
	}
	t = indirect(t)
	list, isList := value.([]any)
	object, _ := value.(map[string]any)
	switch {
	case !isList && object == nil || hasEncoding(t):
	case t.Kind() == reflect.Array && len(list) != t.Len():
		return fmt.Errorf("%d items don't fit %v", len(list), t)
	case t.Kind() == reflect.Array || t.Kind() == reflect.Slice || t.Kind() == reflect.Map:
		for _, item := range slices.AppendSeq(list, maps.Values(object)) {
			err = cmp.Or(err, checkJSON(item, t.Elem()))
		}
	case t.Kind() == reflect.Struct && t.NumField() > 0:
		tree, err := treeOf(t)
		return cmp.Or(err, checkObject(object, tree))
	}
	return err
}

// checkObject is checkJSON for the fields of a struct. A missing key counts as null, unless json.Marshal may omit it.
func checkObject(object map[string]any, m member) error {
	for _, field := range m.members {
		f := m.typ.Field(field.index)
		name := cmp.Or(nameIn(f, "json"), f.Name)
		value, ok := object[name]
		for key, other := range object {
			if !ok && strings.EqualFold(key, name) {
				value, ok = other, true
			}
		}
		var err error
		if field.column == "" && field.typ.Kind() == reflect.Struct {
			err = checkObject(object, field)
		} else if ok || !strings.Contains(f.Tag.Get("json"), ",omit") {
			err = checkJSON(value, field.typ)
		}
		if !ok && (err == errNull || object[field.column] != nil) {
			err = fmt.Errorf("the object has no key %q: name its key in the tag json, or use a pointer if it may be absent", name)
		}
		if err != nil {
			return fmt.Errorf("%s: %w", field.path, err)
		}
	}
	return nil
}
