package format

import (
	"bytes"
	"encoding/json"
	"errors"
	"math"
	"math/big"
	"slices"
	"strconv"
	"unicode/utf8"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
)

// A Dictionary holds the distinct values of a column that has Indices. The blocks of one call to Part.Read share it, so
// that each value is encoded once.
type Dictionary struct {
	Values Column
	codes  []int64 // for each value, its code, nullCode or unknownCode; nil before the first call to Codes
}

const (
	nullCode    = -1
	unknownCode = -2
)

// A Coder returns the non-negative code of a value, given its name. It must not retain the name.
type Coder func(name []byte) (int64, error)

// Codes returns an int64 column with the code of each row of c, which must contain text or scalars. A row stays null,
// and becomes null if it is NaN or an invalid class index. coder may be called only once for several equal values, so
// it must be the same for all blocks of a column.
func (c Column) Codes(coder Coder) (Column, error) {
	values := c
	if c.Dictionary != nil {
		values = c.Dictionary.Values
	}
	nameOf, err := values.names()
	if err != nil {
		return c, err
	}
	encode := func(row int) (int64, error) {
		if values.Null != nil && values.Null[row] {
			return nullCode, nil
		}
		name, ok, err := nameOf(row)
		if !ok || err != nil {
			return nullCode, err
		}
		return coder(name)
	}
	codes, hasNulls := make([]int64, c.Rows), false
	if c.Dictionary != nil {
		hasNulls, err = c.lookUpCodes(codes, encode)
	} else {
		for i := 0; i < len(codes) && err == nil; i++ {
			codes[i], err = encode(i)
			hasNulls = hasNulls || codes[i] == nullCode
		}
	}
	coded := Column{Column: batch.Values(c.Name, codes), Kind: ipcfile.Number, Index: c.Index, Path: c.Path, Note: c.Note, Keys: c.Keys}
	coded.PassageEnds = c.PassageEnds
	if hasNulls {
		coded.Null = make([]bool, c.Rows)
		for i, code := range codes {
			coded.Null[i], codes[i] = code == nullCode, max(code, 0)
		}
	}
	return coded, err
}

// lookUpCodes sets the code of each row of a column that has a Dictionary. It encodes only the values that occur.
func (c Column) lookUpCodes(codes []int64, encode func(index int) (int64, error)) (hasNulls bool, err error) {
	if c.Dictionary.codes == nil {
		c.Dictionary.codes = slices.Repeat([]int64{unknownCode}, c.Dictionary.Values.Rows)
	}
	known, null, all := c.Dictionary.codes, c.Null, int64(0)
	for i, index := range c.Indices[:len(codes)] {
		code := int64(nullCode)
		if null == nil || !null[i] {
			code = known[index]
		}
		if code == unknownCode {
			if code, err = encode(int(index)); err != nil {
				return false, err
			}
			known[index] = code
		}
		codes[i], all = code, all|code
	}
	return all < 0, nil
}

// names returns a function that formats a row of c as a category name, which is valid until the next call. ok is false
// if the value means null.
func (c Column) names() (nameOf func(row int) (name []byte, ok bool, err error), err error) {
	var buffer []byte
	switch {
	case c.Kind == "":
		return func(int) ([]byte, bool, error) { return nil, false, nil }, nil
	case c.Kind == ipcfile.Text || c.Kind == ipcfile.Bytes && !c.Refs() && c.Ragged():
		data, offsets := c.Data, c.Offsets
		return func(row int) ([]byte, bool, error) { return data[offsets[row]:offsets[row+1]], true, nil }, nil
	case c.Kind == ipcfile.JSON:
		return func(row int) ([]byte, bool, error) {
			name, err := unquoteJSON(c.Row(row).Data)
			return name, true, err
		}, nil
	case len(c.Shape) > 0:
		return nil, fault.Optionf("cannot convert column %q to a category: expected text or scalar numbers, "+
			"but got %v; check Options.Types", c.Name, c)
	case c.Type >= batch.Float16:
		floats, bits := numbersOf[float64](c), max(32, 8*c.Type.Size())
		return func(row int) ([]byte, bool, error) {
			buffer = strconv.AppendFloat(buffer[:0], floats[row], 'f', -1, bits)
			return buffer, !math.IsNaN(floats[row]), nil
		}, nil
	}
	integers := numbersOf[int64](c)
	return func(row int) ([]byte, bool, error) {
		switch v := integers[row]; {
		case c.Kind == ipcfile.Bool:
			buffer = strconv.AppendBool(buffer[:0], v != 0)
		case c.Classes != nil && v >= 0 && v < int64(len(c.Classes)):
			buffer = append(buffer[:0], c.Classes[v]...)
		case c.Classes != nil:
			return nil, false, nil
		case c.Type == batch.Uint64:
			buffer = strconv.AppendUint(buffer[:0], uint64(v), 10)
		default:
			buffer = strconv.AppendInt(buffer[:0], v, 10)
		}
		return buffer, true, nil
	}, nil
}

// unquoteJSON returns the content of a JSON string. It returns any other JSON value unchanged.
func unquoteJSON(value []byte) ([]byte, error) {
	switch {
	case len(value) < 2 || value[0] != '"':
		return value, nil
	case value[len(value)-1] == '"' && bytes.IndexByte(value, '\\') < 0:
		return value[1 : len(value)-1], nil
	case !utf8.Valid(value): // json.Unmarshal would replace the invalid bytes
		return nil, errors.New("a JSON string is not valid UTF-8")
	}
	var text string
	err := json.Unmarshal(value, &text)
	return []byte(text), err
}

// HasJSONLists reports whether any row of c is a JSON array.
func (c Column) HasJSONLists() bool {
	for i := 0; c.Kind == ipcfile.JSON && i < c.Rows; i++ {
		if bytes.HasPrefix(c.Row(i).Data, []byte("[")) {
			return true
		}
	}
	return false
}

// SortCategories sorts category names numerically if they are all numbers, and lexicographically otherwise.
func SortCategories(names []string) {
	slices.Sort(names)
	values := map[string]*big.Float{}
	for _, name := range names {
		v, ok := new(big.Float).SetString(name)
		if !ok {
			return
		}
		values[name] = v
	}
	slices.SortStableFunc(names, func(a, b string) int { return values[a].Cmp(values[b]) })
}
