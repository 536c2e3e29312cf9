package scan

import (
	"github.com/shardfeed/shardfeed/shards/internal/format"
)

// measure takes rows from first on until they reach a limit, or until end. It returns the row after
// the last one, and their size. The size of a row is the bytes of its values that aren't null, and
// at least 1. Saved positions rely on this rule.
func measure(columns []format.Column, first, end int, limit Limit) (_ int, size int64) {
	end = first + min(end-first, limit.Rows)
	var every int64 // the bytes that each row has
	var varying []*format.Column
	var sizes []int64 // of their items
	for i := range columns {
		switch c := &columns[i]; {
		case c.Kind == "":
		case c.Ragged():
			varying, sizes = append(varying, c), append(sizes, int64(c.Item().RowBytes()))
		case c.Null != nil:
			varying, sizes = append(varying, c), append(sizes, int64(c.RowBytes()))
		default:
			every += int64(c.RowBytes())
		}
	}
	for row := first; row < end; row++ {
		n := every
		for k, c := range varying {
			switch {
			case c.Null != nil && c.Null[row]:
			case c.Offsets != nil:
				n += sizes[k] * int64(c.Offsets[row+1]-c.Offsets[row])
			default:
				n += sizes[k]
			}
		}
		if size += max(n, 1); size >= limit.Bytes {
			return row + 1, size
		}
	}
	return end, size
}

// sliceRows returns the rows of a column from first to end-1. They share its data.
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
