package batch

import (
	"encoding"
	"encoding/json"
	"errors"
	"reflect"
	"strconv"
	"time"

	"github.com/shardfeed/shardfeed/internal/encoding/stablejson"
)

// This file converts text and nulls to Go values for Scan.

// acceptsText reports whether plain text can be decoded into type t: either t implements UnmarshalText, or it is a
// string type without an UnmarshalJSON method.
func acceptsText(t reflect.Type) bool {
	return hasUnmarshalText(t) || (t.Kind() == reflect.String && !hasCustomEncoding(t))
}

// timeLayouts lists the Arrow and SQL time layouts accepted in addition to RFC 3339. Fractional seconds are allowed.
var timeLayouts = []string{time.DateTime, time.DateTime + "Z0700", time.DateTime + "Z07:00", "2006-01-02T15:04:05", time.DateOnly}

// setText decodes text into dst. It does not parse numbers: storing "12" in an int is an error.
func setText(dst reflect.Value, text string) error {
	switch t := dst.Type(); {
	case t == stringType:
		dst.SetString(text)
		return nil
	case t == timeType:
		return setTime(dst.Addr().Interface().(*time.Time), text)
	case t == durationType:
		return setDuration(dst.Addr().Interface().(*time.Duration), text)
	case hasUnmarshalText(t):
		return dst.Addr().Interface().(encoding.TextUnmarshaler).UnmarshalText([]byte(text))
	case acceptsText(t): // a named string type without Unmarshal methods
		dst.SetString(text)
		return nil
	}
	// Let encoding/json handle the rest, such as interfaces and types with UnmarshalJSON.
	quoted, _ := stablejson.Marshal(text) // cannot fail for a string
	return json.Unmarshal(quoted, dst.Addr().Interface())
}

// setTime parses text as RFC 3339 or one of timeLayouts. If all fail, it returns the RFC 3339 error.
func setTime(dst *time.Time, text string) error {
	err := dst.UnmarshalText([]byte(text))
	if err == nil {
		return nil
	}
	for _, layout := range timeLayouts {
		if parsed, err := time.Parse(layout, text); err == nil {
			*dst = parsed
			return nil
		}
	}
	return err
}

// setDuration parses a duration such as "1.5s". It rejects clock times such as "01:30:00", because a duration
// written in that form may have lost whole days.
func setDuration(dst *time.Duration, text string) (err error) {
	*dst, err = time.ParseDuration(text)
	return err
}

// setMapKey converts a JSON object key to the key type of a Go map and stores it in dst.
func setMapKey(dst reflect.Value, key string) error {
	if t := dst.Type(); t != stringType && hasUnmarshalText(t) { // plain strings skip the slower method lookup
		return setText(dst, key)
	}
	if dst.CanInt() || dst.CanUint() {
		return parseNumber(dst, key)
	}
	if dst.Kind() == reflect.String {
		dst.SetString(key)
		return nil
	}
	return setText(dst, key)
}

// parseNumber parses text as a decimal number and stores it in dst, which must be an integer or a float.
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

// callSQLScanner zeroes dst, which must implement sql.Scanner, and calls its Scan method with value.
func callSQLScanner(dst reflect.Value, value any) error {
	dst.SetZero()
	return dst.Addr().Interface().(sqlScanner).Scan(value)
}

var errNull = errors.New("cannot store null in a non-nullable type; use a pointer type")

// setNull stores a null in dst, which must hold its zero value. It returns errNull unless dst can be nil, is a struct
// that implements sql.Scanner (such as sql.NullString), or has JSON methods that preserve null. Non-struct
// sql.Scanners, such as UUID arrays, are not passed the null because they cannot record it.
func setNull(dst reflect.Value) error {
	switch {
	case canBeNil(dst.Type()): // dst is already nil
		return nil
	case dst.Kind() == reflect.Struct && isSQLScanner(dst.Type()):
		return callSQLScanner(dst, nil)
	case tryUnmarshalNull(dst):
		return nil
	}
	return errNull
}
