package format

// AppendRows appends a copy of the rows of src to dst. Both columns must have the same type.
func AppendRows(dst, src *Column) {
	dst.Null = AppendFlags(dst.Null, dst.Rows, src.Null, src.Rows)
	dst.Rows += src.Rows
	dst.Exact = dst.Exact || src.Exact
	if dst.Kind == "" {
		return
	}
	size := dst.Type.Size()
	dst.NullValues = AppendFlags(dst.NullValues, len(dst.Data)/size, src.NullValues, len(src.Data)/size)
	dst.Data = append(dst.Data, src.Data...)
	if dst.Ragged() {
		before := dst.Offsets[len(dst.Offsets)-1]
		for _, offset := range src.Offsets[1:] {
			dst.Offsets = append(dst.Offsets, before+offset)
		}
	}
}

// AppendFlags appends the m flags in src to the n flags in dst. In the arguments and the result, a nil slice means
// that all flags are false.
func AppendFlags(dst []bool, n int, src []bool, m int) []bool {
	if dst == nil && src == nil {
		return nil
	}
	dst = append(dst, make([]bool, n+m-len(dst))...)
	copy(dst[n:], src)
	return dst
}
