package format

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/rows/traits"
	"github.com/shardfeed/shardfeed/internal/storage/columns/hashcode"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
)

// Hashes maps each column of type hash:N to its N.
type Hashes map[string]int64

// Part wraps p so that the columns in h are hashed as they are read, before the types of blocks and files are merged.
func (h Hashes) Part(p Part) Part {
	if len(h) == 0 {
		return p
	}
	return p.mapColumns(h.Columns)
}

// Columns returns columns with those in h replaced by their codes. A column that can't be hashed gets a Fault.
func (h Hashes) Columns(columns []Column) []Column {
	columns = slices.Clone(columns) // nil stays nil
	for i, c := range columns {
		n := h[c.Name]
		if n == 0 || c.Fault != "" {
			continue
		}
		hashed, err := c.Hash(n)
		if err != nil && c.IsAllNull() { // the type of an empty column is arbitrary
			hashed, err = Nulls(c.Name, c.Rows).Hash(n)
		}
		if err != nil {
			hashed = UnreadableColumn(c.Name, c.Rows, fault.Optionf("cannot read column %q as %s: %w", c.Name, hashcode.TypeName(n), err))
		}
		hashed.Keys, hashed.PassageEnds = c.Keys, c.PassageEnds
		columns[i] = hashed
	}
	return columns
}

// HashedEncodings returns the Encodings of a column with n hash codes, given those of its source.
func HashedEncodings(source traits.Encodings, n int64) traits.Encodings {
	return traits.Encodings(nil).WithFormat(source.Format()).WithHash(hashcode.TypeName(n))
}

var errFloats = errors.New("it contains floats or decimals, which have no unique text; " +
	"pandas stores integers as floats if some are missing, so write the column as text or with a nullable integer type such as Int64")

// Hash returns the hash codes of c's values, or of their items if they are lists. A column that already holds such
// codes is returned unchanged.
func (c Column) Hash(n int64) (hashed Column, err error) {
	coder := func(name []byte) (int64, error) { return hashcode.Of(name, n), nil }
	isText := c.Kind == ipcfile.Text || c.Kind == ipcfile.Bytes && !c.Refs()
	hasOnlyEmptyLists := c.hasOnlyEmptyLists() || c.Ragged() && c.Rows > 0 && len(c.Data) == 0
	switch recorded := c.Encodings.Hash(); {
	case recorded == hashcode.TypeName(n):
		return c, nil
	case recorded == string(traits.Mixed):
		return c, errors.New("it was written from files of which only some were hashed; hash the original data, and write it again")
	case recorded != "":
		return c, fault.Optionf("it already contains the codes of %s; remove it from Options.Types, or hash the original data", recorded)
	case c.Kind == ipcfile.JSON:
		hashed, err = c.hashJSON(coder)
	case c.Kind == "" || isText:
		hashed, err = c.Codes(coder)
	case c.Kind != ipcfile.Number || c.Unit != 0:
		return c, fmt.Errorf("only text, bytes, integers and lists of them can be hashed, but its type is %v; "+
			"use the type category, or write the column as text", c)
	case c.Type >= batch.Float16 && !hasOnlyEmptyLists:
		return c, errFloats
	case len(c.Shape) > 0:
		hashed, err = c.hashItems(coder)
	default:
		hashed, err = c.Codes(coder)
	}
	isAllNull := len(hashed.Null) > 0 && !slices.Contains(hashed.Null, false)
	hashed.Blank = c.Kind == "" || c.Kind == ipcfile.JSON && isAllNull // see isUntypedCodes
	hashed.Encodings = HashedEncodings(c.Encodings, n)
	return hashed, err
}

// hashItems returns the codes of the items of c, whose rows are lists or tensors of integers.
func (c Column) hashItems(coder Coder) (Column, error) {
	items := NumberColumn(c.Name, c.Type)
	items.Rows, items.Data, items.Null, items.Classes = len(c.Data)/c.Type.Size(), c.Data, c.NullValues, c.Classes
	codes, err := items.Codes(coder)
	c.Type, c.Data, c.NullValues, c.Classes = batch.Int64, codes.Data, codes.Null, nil
	c.nullLists = nil
	for row, isNull := range c.Null {
		if isNull {
			clear(c.Row(row).Data)
		}
	}
	return c, err
}

// hashJSON returns the codes of c's JSON values, which must be either all scalars or all lists of scalars.
func (c Column) hashJSON(coder Coder) (Column, error) {
	isBase64 := c.Encodings[""] == traits.Base64
	if c.Encodings[""] == traits.Decimal {
		return c, errFloats
	}
	hasLists := c.HasJSONLists()
	var codes []int64
	var null []bool
	add := func(value []byte) error {
		name, err := nameOfJSON(value, isBase64)
		code := int64(0)
		if name != nil && err == nil {
			code, err = coder(name)
		}
		codes, null = append(codes, code), append(null, name == nil)
		return err
	}
	hashed := Column{Column: batch.Column{Field: batch.Field{Name: c.Name, Type: batch.Int64}, Rows: c.Rows}, Kind: ipcfile.Number}
	hashed.Index, hashed.Path, hashed.Note = c.Index, c.Path, c.Note
	if hasLists {
		hashed.Shape, hashed.Offsets, hashed.Null = Ragged, make([]int32, c.Rows+1), make([]bool, c.Rows)
	}
	for row := range c.Rows {
		items := []json.RawMessage{bytes.TrimSpace(c.Row(row).Data)}
		if value := items[0]; hasLists {
			items, hashed.Null[row] = nil, isJSONNull(value)
			if !hashed.Null[row] && json.Unmarshal(value, &items) != nil {
				return c, fmt.Errorf("it contains both lists and single values, such as %.40s; write every value as a list", value)
			}
		}
		for _, item := range items {
			if err := add(item); err != nil {
				return c, err
			}
		}
		if hasLists {
			hashed.Offsets[row+1] = int32(len(codes))
		}
	}
	hashed.Data = batch.Values("", codes).Data
	if !hasLists {
		hashed.Null = null
	} else if slices.Contains(null, true) {
		hashed.NullValues = null
	}
	return hashed, nil
}

// isJSONNull reports whether value is missing. Python writes NaN for a string that is missing in pandas.
func isJSONNull(value []byte) bool {
	return len(value) == 0 || string(value) == "null" || string(value) == "NaN"
}

// nameOfJSON returns the bytes to hash for a JSON string or integer, and nil for null.
func nameOfJSON(value []byte, isBase64 bool) ([]byte, error) {
	switch {
	case isJSONNull(value):
		return nil, nil
	case value[0] == '"':
		text, err := unquoteJSON(value)
		if isBase64 && err == nil {
			return base64.StdEncoding.AppendDecode([]byte{}, text)
		}
		return text, err
	case string(value) == "-0":
		return value[1:], nil
	case len(bytes.TrimLeft(value, "-0123456789")) == 0:
		return value, nil
	case value[0] == '-' || '0' <= value[0] && value[0] <= '9':
		return nil, errFloats
	}
	return nil, fmt.Errorf("only text, integers and lists of them can be hashed, but it contains %.40s; "+
		"select a field of it, or write the column as text", value)
}

// isUntypedCodes reports whether c is a hashed column whose rows are all null. It may hold lists in other blocks.
func (c Column) isUntypedCodes() bool { return c.Blank && c.Kind == ipcfile.Number }
