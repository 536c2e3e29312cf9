package format

import (
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
)

// A Widening gives a column of a held-out split the type that it has in the training split. Exactly one field is set.
// Indexes store it.
type Widening struct {
	Text  bool          `json:"text,omitempty"`  // whether integers become text
	Unit  time.Duration `json:"unit,omitempty"`  // the unit that times are converted to
	Fault string        `json:"fault,omitempty"` // the error message if the column cannot be converted
}

// Widenings maps column names to their conversions.
type Widenings map[string]Widening

// Part wraps p so that the columns in w are converted as they are read.
func (w Widenings) Part(p Part) Part {
	if len(w) == 0 {
		return p
	}
	return p.mapColumns(w.columns)
}

func (w Widenings) columns(columns []Column) []Column {
	return convertEach(columns, func(c Column) (Column, error) {
		if c.Kind == ipcfile.Value { // such a value records its own type and unit
			return c, nil
		}
		return w[c.Name].apply(c)
	})
}

// convertEach returns a copy of columns in which each readable column is replaced by the result of convert. An error
// becomes that column's Fault.
func convertEach(columns []Column, convert func(Column) (Column, error)) []Column {
	columns = slices.Clone(columns) // nil stays nil
	for i, c := range columns {
		if c.Fault != "" {
			continue
		}
		converted, err := convert(c)
		if err != nil {
			converted = UnreadableColumn(c.Name, c.Rows, err)
		}
		converted.Keys, converted.PassageEnds = c.Keys, c.PassageEnds
		columns[i] = converted
	}
	return columns
}

func (w Widening) apply(c Column) (Column, error) {
	switch {
	case w.Fault != "":
		c = Nulls(c.Name, c.Rows)
		c.Fault = w.Fault
	case w.Unit != 0 && c.Unit > w.Unit:
		to := c.Empty()
		to.Type, to.Unit = batch.Int64, w.Unit
		return c.Convert(to)
	case w.Text && c.Kind == ipcfile.Number:
		return c.integersAsText()
	}
	return c, nil
}

// HasPlainIntegers reports whether each row of c is one integer that is neither a time nor a class index.
func (c Column) HasPlainIntegers() bool {
	return c.Kind == ipcfile.Number && c.Type < batch.Float16 && len(c.Shape) == 0 && c.Unit == 0 && len(c.Classes) == 0
}

// HasValue reports whether a row of c is neither null nor empty.
func (c Column) HasValue() bool {
	return c.Kind != "" && len(c.Data) > 0 && (c.Null == nil || slices.Contains(c.Null, false))
}

// integersAsText returns the decimal text of the integers in c.
func (c Column) integersAsText() (Column, error) {
	text := BytesColumn(c.Name, ipcfile.Text)
	text.Rows, text.Null, text.Path, text.Index = c.Rows, c.Null, c.Path, c.Index
	text.Offsets = make([]int32, c.Rows+1)
	if !c.HasValue() {
		return text, nil
	} else if !c.HasPlainIntegers() {
		return c, fmt.Errorf("column %q has the type %v, but contains text in the training split; write it as text in all splits", c.Name, c)
	}
	for row, n := range numbersOf[int64](c) {
		switch {
		case c.Null != nil && c.Null[row]:
		case c.Type == batch.Uint64:
			text.Data = strconv.AppendUint(text.Data, uint64(n), 10)
		default:
			text.Data = strconv.AppendInt(text.Data, n, 10)
		}
		text.Offsets[row+1] = int32(len(text.Data))
	}
	return text, nil
}
