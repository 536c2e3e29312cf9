package format

// AppendRows appends a copy of some rows to a column of the same type.
func AppendRows(to, rows *Column) {
	to.Null = AppendFlags(to.Null, to.Rows, rows.Null, rows.Rows)
	to.Rows += rows.Rows
	to.Exact = to.Exact || rows.Exact
	if to.Kind == "" {
		return
	}
	size := to.Type.Size()
	to.NullValues = AppendFlags(to.NullValues, len(to.Data)/size, rows.NullValues, len(rows.Data)/size)
	to.Data = append(to.Data, rows.Data...)
	if to.Ragged() {
		before := to.Offsets[len(to.Offsets)-1]
		for _, offset := range rows.Offsets[1:] {
			to.Offsets = append(to.Offsets, before+offset)
		}
	}
}

// AppendFlags appends m flags to n others. A slice is nil if all its flags are false.
func AppendFlags(to []bool, n int, more []bool, m int) []bool {
	if to == nil && more == nil {
		return nil
	}
	to = append(to, make([]bool, n+m-len(to))...)
	copy(to[n:], more)
	return to
}
