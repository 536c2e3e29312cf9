package format

import (
	"encoding/json"
	"errors"
	"math"
	"math/big"
	"slices"
	"strconv"
	"unicode/utf8"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/shards/internal/ipcfile"
)

// Names formats the value of each row as a category name. null marks the rows that are null, NaN or an
// invalid class index.
func (c Column) Names() (names []string, null []bool, err error) {
	names, null = make([]string, c.Rows), make([]bool, c.Rows)
	copy(null, c.Null)
	switch {
	case c.Kind == "":
	case c.Kind == ipcfile.Text || c.Kind == ipcfile.JSON || c.Kind == ipcfile.Bytes && !c.Refs():
		for i := range names {
			if names[i], err = categoryName(c.Row(i).Data, c.Kind); err != nil {
				return nil, nil, fault.Optionf("cannot convert column %q to a category: %w; check Options.Types", c.Name, err)
			}
		}
	case len(c.Shape) > 0:
		return nil, nil, fault.Optionf("cannot convert column %q to a category: expected text or scalar numbers, "+
			"but got %v; check Options.Types", c.Name, c)
	case c.Type >= batch.Float16:
		for i, v := range numbersOf[float64](c) {
			names[i], null[i] = strconv.FormatFloat(v, 'f', -1, max(32, 8*c.Type.Size())), null[i] || math.IsNaN(v)
		}
	default:
		for i, v := range numbersOf[int64](c) {
			switch {
			case c.Kind == ipcfile.Bool:
				names[i] = strconv.FormatBool(v != 0)
			case c.Classes != nil && v >= 0 && v < int64(len(c.Classes)):
				names[i] = c.Classes[v]
			case c.Classes != nil:
				null[i] = true
			case c.Type == batch.Uint64:
				names[i] = strconv.FormatUint(uint64(v), 10)
			default:
				names[i] = strconv.FormatInt(v, 10)
			}
		}
	}
	return names, null, nil
}

// categoryName converts a text, bytes or JSON value to a category name. JSON strings are unquoted.
func categoryName(data []byte, kind ipcfile.Kind) (name string, err error) {
	if !utf8.Valid(data) {
		return "", errors.New("a category name is not valid UTF-8")
	}
	if kind != ipcfile.JSON || len(data) == 0 || data[0] != '"' {
		return string(data), nil
	}
	err = json.Unmarshal(data, &name)
	return name, err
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
