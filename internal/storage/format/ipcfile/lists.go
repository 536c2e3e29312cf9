package ipcfile

import "slices"

// OneLength returns the names of the variable-length list columns whose lists all happen to have the same length. See
// value.Meaning.Varies.
func (f *File) OneLength() []string { return f.oneLength }

// AsLists converts a fixed-shape column to a ragged one by treating its first dimension as variable. Scalar and
// ragged columns are returned unchanged.
func (c Column) AsLists() Column {
	if len(c.Field.Shape) == 0 || c.Field.Ragged() {
		return c
	}
	c.listLength = c.Field.Shape[0]
	c.Field.Shape = append([]int{-1}, c.Field.Shape[1:]...)
	return c
}

// makeRagged reinterprets a fixed-shape column as a variable-length column in which every row contains length items.
// Null rows become empty lists.
func (v *Values) makeRagged(length int) {
	v.listLength = length
	c := v.Conversion
	if c == nil {
		return
	}
	for _, m := range c.valueNulls {
		if m.isPerRow {
			c.rowNulls = append(c.rowNulls, m)
		}
	}
	c.valueNulls = slices.DeleteFunc(c.valueNulls, func(m validityBitmap) bool { return m.isPerRow })
}

// checkNullItems returns a *NullError if c.FillsOnlyRows is set and any list in v contains a null item. rows is the
// number of rows in v.
func (c Column) checkNullItems(v *Values, rows int) error {
	if !c.FillsOnlyRows || v.Nulls == 0 {
		return nil
	}
	values := c.Field.Item().Values()
	for row := range rows {
		if v.HasInnerNulls(row, values) {
			return &NullError{Row: row, Nulls: int64(v.Nulls)}
		}
	}
	return nil
}

// isRagged reports whether v is read as a column of variable-length rows.
func (v *Values) isRagged() bool { return v.offsets != nil || v.listLength > 0 }
