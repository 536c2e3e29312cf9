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
	c.length = c.Field.Shape[0]
	c.Field.Shape = append([]int{-1}, c.Field.Shape[1:]...)
	return c
}

// makeRagged reinterprets a fixed-shape column as a variable-length column in which every row contains length items.
// Null rows become empty lists.
func (v *Values) asLists(length int) {
	v.length = length
	c := v.Converted
	if c == nil {
		return
	}
	for _, m := range c.nulls {
		if m.ofRows {
			c.absent = append(c.absent, m)
		}
	}
	c.nulls = slices.DeleteFunc(c.nulls, func(m mask) bool { return m.ofRows })
}

// checkNullItems returns a *NullError if c.FillsOnlyRows is set and any list in v contains a null item. rows is the
// number of rows in v.
func (c Column) checkItems(v *Values, rows int) error {
	if !c.FillsOnlyRows || v.Nulls == 0 {
		return nil
	}
	values := c.Field.Item().Values()
	for row := range rows {
		if v.NullWithin(row, values) {
			return &NullError{Row: row, Nulls: int64(v.Nulls)}
		}
	}
	return nil
}

// isRagged reports whether v is read as a column of variable-length rows.
func (v *Values) ragged() bool { return v.offsets != nil || v.length > 0 }
