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
