package scan

import (
	"slices"

	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
	"github.com/shardfeed/shardfeed/internal/value"
)

// A late column is one that the head lacks, such as a JSON key that first appears in a later row. A window's table has
// only the columns of the schema, so the values of late columns are stored beside it, row by row. They do not count
// toward Limit.Bytes, because saved states depend on the window boundaries.

// LateColumn identifies a column that is missing from the head.
type LateColumn struct {
	Name string
	Path []string // the field path, if the column is a field of a flattened struct
}

// LateValue is one row's value in a late column.
type LateValue struct {
	*LateColumn
	// Data is the value in the encoding of package value. It has the tag value.Bad if the column cannot be read.
	Data []byte
}

// LateValues maps a row of a window to its values in late columns. Rows without such values have no entry.
type LateValues map[int][]LateValue

// KeepLateColumns makes later scans report the values of late columns in Window.Late, instead of ignoring them with a
// warning. It has no effect without Options.Whole.
func (s *Stream) KeepLateColumns() { s.schema.keepLate.Store(s.schema.whole) }

// isLate implements format.Mode.IsLate.
func (s *Stream) isLate(column string) bool {
	h := s.schema
	return h != nil && h.keepLate.Load() && !slices.Contains(h.allNames, column)
}

// lateColumn contains the rows of one block in a late column.
type lateColumn struct {
	id     *LateColumn
	values format.Column // has the kind ipcfile.Value, unless it has a Fault
	// hasNulls is true if the file declares the column, so that a null is a stored value. Otherwise, as in JSON, a null
	// may only mean that another row of the block has the key.
	hasNulls bool
}

// addLateColumn adds c, one of the columns of b, to b.lateColumns.
func (h *streamSchema) addLateColumn(b *block, c format.Column) {
	if c.Name == "" { // a placeholder in a block without columns
		return
	}
	if len(c.Shape) > 0 && (c.OneLength || c.Shape[0] == 0) { // these are lists, not arrays
		list := c.Empty()
		list.Shape = append([]int{-1}, c.Shape[1:]...)
		c = c.As(list)
	}
	late := lateColumn{id: &LateColumn{c.Name, c.Path}, values: c}
	late.hasNulls = !h.allowsMixedTypes && slices.Contains(b.initialColumns, c.Name)
	if c.Fault == "" {
		late.values = c.As(format.BytesColumn(c.Name, ipcfile.Value))
	}
	b.lateColumns = append(b.lateColumns, late)
}

// addLateValues copies the late values of numRows rows of src, starting at src.start, to the next rows of the window.
func (b *builder) addLateValues(src block, numRows int) {
	if b.late == nil && len(src.lateColumns) > 0 {
		b.late = LateValues{}
	}
	for _, c := range src.lateColumns {
		var unreadable, null value.Buffer
		null.Null("")
		if c.values.Fault != "" {
			unreadable.Add(value.Bad, []byte(c.values.Fault))
		}
		for i := range numRows {
			var data []byte
			switch row := src.start + i; {
			case unreadable != nil:
				data = unreadable
			case c.values.Null == nil || !c.values.Null[row]:
				data = slices.Clone(c.values.Row(row).Data)
			case c.hasNulls:
				data = null
			default:
				continue
			}
			b.late[b.rows+i] = append(b.late[b.rows+i], LateValue{c.id, data})
		}
	}
}
