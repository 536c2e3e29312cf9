package ipcfile

// MarkNulls sets null[i] if value i of a row is null, or lies in a null list. The other
// arguments are those of NullWithin, which must be true. null may have any length.
func (v *Values) MarkNulls(row, values int, null []bool) {
	begin, end := row, row+1
	if v.ragged() {
		begin, end, _ = v.Row(row)
	}
	for _, m := range v.Converted.nulls {
		for i := range min(len(null), (end-begin)*values) {
			null[i] = null[i] || m.null((begin*values+i)/m.size)
		}
	}
}
