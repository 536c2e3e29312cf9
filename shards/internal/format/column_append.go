package format

// AppendRows appends a copy of the rows of src to dst. Both columns must have the same type.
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

// AppendFlags appends the m flags in src to the n flags in dst. In the arguments and the result, a nil slice means
// that all flags are false.
func AppendFlags(to []bool, n int, more []bool, m int) []bool {
	if to == nil && more == nil {
		return nil
	}
	to = append(to, make([]bool, n+m-len(to))...)
	copy(to[n:], more)
	return to
}
