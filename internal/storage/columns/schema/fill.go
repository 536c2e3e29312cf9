package schema

import (
	"fmt"
	"math"
	"strconv"

	"github.com/apache/arrow/go/v15/arrow/float16"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/storage/columns/hashcode"
	"github.com/shardfeed/shardfeed/internal/value"
)

// Wildcard is the key in Fill and FillText that applies to all columns without an entry.
const Wildcard = "*"

// NullFill describes how the nulls of a column are replaced.
type NullFill struct {
	Value []byte // one encoded value of the column's type, or nil if nulls are not replaced
	Text  string
	// TypeErr is set if the requested fill value is invalid for the column's type. It is only reported if the column
	// contains nulls.
	TypeErr error
	// Warning is set if the actual fill value differs from the requested one.
	Warning string
}

// NullFill resolves the Fill and FillText options for column c.
func (o Selection) NullFill(c Column) (f NullFill, err error) {
	isText, isNumber := c.Kind == "string" || c.Kind == "binary", c.Kind == "number" || c.Kind == "bool"
	v, hasNumber := o.Fill[c.Name]
	text, hasText := o.FillText[c.Name]
	named := hasNumber || hasText
	numHashCodes := o.Hashes[c.Name]
	if hasText && !isText && numHashCodes == 0 {
		return f, fault.Optionf("shards: the fill value is a string for non-text column %q; "+
			"use a number such as 0 instead", c.Name)
	}
	if !named && c.Kind != "image" {
		v, hasNumber = o.Fill[Wildcard]
		text, hasText = o.FillText[Wildcard]
	}
	switch {
	case hasText && numHashCodes > 0:
		return NullFill{Value: batch.Values("", []int64{hashcode.Of([]byte(text), numHashCodes)}).Data}, nil
	case hasText && isText:
		return NullFill{Value: []byte{0}, Text: text}, nil
	case !hasNumber:
		return f, nil
	case !isNumber && !named:
		return NullFill{Value: []byte{0}}, nil
	}
	f.Value = value.EncodeNumber(c.Type, v)
	wildcardOverflowsBool := c.Kind == "bool" && v > 1 && !named
	if f.Value == nil || wildcardOverflowsBool {
		err := fault.Optionf("Options.Fill: cannot fill column %s with %v: the value is not valid for type %v", c.Name, v, c.Type)
		if named && !o.LooseFill {
			return f, fmt.Errorf("shards: %w", err)
		}
		return NullFill{TypeErr: err}, nil
	}
	f.Warning = roundingWarning("Fill", c, v)
	if !isNumber && v != 0 {
		f.Warning = fmt.Sprintf("Options.Fill: column %q is not numeric, "+
			"so its nulls are replaced with empty values instead of %v", c.Name, v)
	}
	return f, nil
}

// roundingWarning returns a warning if v, the value of the named option, changes when it is converted to the type of
// column c. Otherwise it returns "". Ordinary float32 rounding of a fractional value is tolerated.
func roundingWarning(option string, c Column, v float64) string {
	got := float64(float16.New(float32(v)).Float32())
	if c.Type != batch.Float16 {
		got = batch.Append[float64](nil, batch.Column{Field: batch.Field{Type: c.Type}, Rows: 1, Data: value.EncodeNumber(c.Type, v)})[0]
	}
	printed, _ := strconv.ParseFloat(strconv.FormatFloat(got, 'g', -1, 32), 64)
	isPreserved := got == v || printed == v || math.IsNaN(v)
	isCloseFraction := v != math.Trunc(v) && math.Abs(got/v-1) < 1e-7
	if isPreserved || isCloseFraction {
		return ""
	}
	return fmt.Sprintf("Options.%s: column %q has type %v, which rounds %v to %v; "+
		"use a value that the type can represent exactly", option, c.Name, c.Type, v, got)
}
