package scan

import (
	"github.com/shardfeed/shardfeed/internal/storage/format"
)

// measureRows adds up the sizes of rows in [first, end), and stops after the row that reaches limit. It returns the
// index after the last row counted, and the total size. A row's size is the number of bytes in its non-null values,
// but at least 1. Saved states depend on this rule.
func measureRows(columns []format.Column, first, end int, limit Limit) (_ int, size int64) {
	end = first + min(end-first, limit.Rows)
	var fixedBytes int64 // bytes per row in fixed-size columns without nulls
	var varying []*format.Column
	var sizes []int64 // element size of each column in varying
	for i := range columns {
		switch c := &columns[i]; {
		case c.Kind == "":
		case c.Ragged():
			varying, sizes = append(varying, c), append(sizes, int64(c.Item().RowBytes()))
		case c.Null != nil:
			varying, sizes = append(varying, c), append(sizes, int64(c.RowBytes()))
		default:
			fixedBytes += int64(c.RowBytes())
		}
	}
	for row := first; row < end; row++ {
		n := fixedBytes
		for k, c := range varying {
			switch {
			case c.Null != nil && c.Null[row]:
			case c.Offsets != nil:
				n += sizes[k] * int64(c.Offsets[row+1]-c.Offsets[row])
			default:
				n += sizes[k]
			}
		}
		size += max(n, 1)
		if size >= limit.Bytes {
			return row + 1, size
		}
	}
	return end, size
}

// sliceRows returns rows [first, end) of column c. The result shares its data with c.
func sliceRows(c format.Column, first, end int) format.Column {
	if first == 0 && end == c.Rows {
		return c
	}
	c.Rows = end - first
	if c.Null != nil {
		c.Null = c.Null[first:end]
	}
	if c.Kind == "" {
		return c
	}
	size := c.RowBytes()
	if c.Ragged() {
		size = c.Item().RowBytes()
		offsets := c.Offsets[first : end+1]
		first, end = int(offsets[0]), int(offsets[c.Rows])
		c.Offsets = make([]int32, len(offsets))
		for i, offset := range offsets {
			c.Offsets[i] = offset - offsets[0]
		}
	}
	c.Data = c.Data[first*size : end*size]
	if c.NullValues != nil {
		values := size / c.Type.Size()
		c.NullValues = c.NullValues[first*values : end*values]
	}
	return c
}
