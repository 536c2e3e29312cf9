package ipcfile

// MarkNulls sets null[i] if value i of the row is null or is inside a null list. null may have any length. The caller
// must first check that HasInnerNulls(row, values) is true.
func (v *Values) MarkNulls(row, values int, null []bool) {
	begin, end := row, row+1
	if v.isRagged() {
		begin, end, _ = v.Row(row)
	}
	for _, m := range v.Conversion.valueNulls {
		for i := range min(len(null), (end-begin)*values) {
			null[i] = null[i] || m.isNull((begin*values+i)/m.valuesPerBit)
		}
	}
}

// MarkNullRows sets flag in marks[row*stride] for each of the rows that is null or contains a null. The column must have a
// fixed shape, with the given number of values per row.
func (v *Values) MarkNullRows(marks []byte, stride int, flag byte, rows, values int) {
	for _, m := range v.Conversion.valueNulls {
		bitsPerRow := values / m.valuesPerBit
		for row, bit := 0, 0; row < rows; row++ {
			for end := bit + bitsPerRow; bit < end; bit++ {
				mark := byte(0)
				if m.isNull(bit) { // compiled without a branch, which matters because nulls are hard to predict
					mark = flag
				}
				marks[row*stride] |= mark
			}
		}
	}
}
