package format

import (
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
)

// numbersOf returns a copy of all numbers in c, converted to T.
func numbersOf[T batch.Element](c Column) []T {
	return batch.Append([]T(nil), batch.Column{Field: batch.Field{Type: c.Type}, Rows: len(c.Data) / c.Type.Size(), Data: c.Data})
}

// Fits reports whether the 64-bit type t can represent every number in c exactly.
func (c Column) Fits(t batch.Type) bool {
	switch {
	case c.Kind != ipcfile.Number || c.Type == t || t == batch.Float64 && c.Type.Size() < 8:
		return true
	case c.Type >= batch.Float16:
		low, high := -0x1p63, 0x1p63
		if t == batch.Uint64 {
			low, high = 0, 0x1p64
		}
		return !slices.ContainsFunc(numbersOf[float64](c), func(v float64) bool { return v != math.Trunc(v) || v < low || v >= high })
	case c.Type == batch.Uint64 && t == batch.Float64:
		return !slices.ContainsFunc(numbersOf[uint64](c), func(v uint64) bool { return float64(v) == 0x1p64 || uint64(float64(v)) != v })
	case t == batch.Float64:
		return !slices.ContainsFunc(numbersOf[int64](c), func(v int64) bool { return float64(v) == 0x1p63 || int64(float64(v)) != v })
	case t == batch.Uint64 || c.Type == batch.Uint64:
		return !slices.ContainsFunc(numbersOf[int64](c), func(v int64) bool { return v < 0 })
	}
	return true
}

// FitsExactly is like Fits, but accepts a type of any size, and is slower.
func (c Column) FitsExactly(t batch.Type) bool {
	if c.Type == t {
		return true
	}
	if t == batch.Float16 || t == batch.BFloat16 {
		return false
	}
	if !c.Fits(batch.Float64) && t.Size() < 8 {
		return false
	}
	if t.Size() == 8 {
		return c.Fits(t)
	}
	changed := c
	changed.Type = t
	changed.Data = convert(c.Column, t)
	same := func(a, b float64) bool { return a == b || math.IsNaN(a) && math.IsNaN(b) }
	return slices.EqualFunc(numbersOf[float64](c), numbersOf[float64](changed), same)
}

// FinestUnit returns the smallest time unit in which all of c's time values fit in an int64.
func (c Column) FinestUnit() time.Duration {
	unit := time.Nanosecond
	for _, t := range numbersOf[int64](c) {
		for unit < c.Unit && (t > math.MaxInt64/int64(c.Unit/unit) || t < math.MinInt64/int64(c.Unit/unit)) {
			unit *= 1000
		}
	}
	return unit
}

// Convert is like As, but also converts time units, and fails if a value does not fit or an integer would be rounded.
func (c Column) Convert(to Column) (Column, error) {
	if c.Kind != ipcfile.Number || to.Kind != ipcfile.Number {
		return c.As(to), nil
	}
	if c.Unit != to.Unit && c.Unit != 0 && to.Unit != 0 {
		times := numbersOf[int64](c)
		up := int64(max(1, c.Unit/to.Unit))
		down := int64(max(1, to.Unit/c.Unit))
		if c.FinestUnit() > to.Unit || slices.ContainsFunc(times, func(t int64) bool { return t%down != 0 }) {
			return c, fmt.Errorf("column %q mixes time units %v and %v, "+
				"and some values are out of range for the smaller unit; "+
				"write all files with the same time unit (Parquet's INT96 timestamps are always in nanoseconds)",
				c.Name, max(c.Unit, to.Unit), min(c.Unit, to.Unit))
		}
		for i, t := range times {
			times[i] = t * up / down
		}
		c.Field.Type, c.Data = batch.Int64, batch.Values("", times).Data
	}
	if to.Type.Size() == 8 && !c.Fits(to.Type) {
		if to.Type != batch.Float64 {
			return c, fmt.Errorf("column %q has incompatible types %v and %v; convert the data to a single type", c.Name, to, c)
		}
		return c, fault.Optionf("column %q has integers beyond 2^53, which would be rounded because other rows, other files or "+
			"the fill value need float64; store all values with the same integer type or as text, and fill them with an integer", c.Name)
	}
	return c.As(to), nil
}
