package csvscan

import "slices"

// Column is every Stride-th field of regular rows. Its methods must be asked for a field or more. They stop
// before one that they don't accept. They may accept quotes around a field, and \r\n behind it.
type Column struct {
	Text   []byte   // with Window bytes behind the rows
	Starts []uint32 // of Scanner.Starts, from the first field on
	Stride int
}

// vector reports whether vector instructions can read n fields. They also read the bytes before a field.
func (c *Column) vector(n int) bool {
	return vector && c.Starts[0] > 32 && int(c.Starts[(n-1)*c.Stride+1])+Window <= len(c.Text)
}

func (c *Column) field(i int) (text *Number, size uint) {
	end, begin := c.Starts[i*c.Stride+1]-1, c.Starts[i*c.Stride]
	return (*Number)(c.Text[begin:]), uint(end - begin)
}

// Ints sets values to what Number.Int returns, and returns how many it has set.
func (c *Column) Ints(values []uint64) (n int) {
	if c.vector(len(values)) {
		return intsVector(values, &c.Text[0], &c.Starts[0], c.Stride)
	}
	var ok bool
	for ; n < len(values) && !vector; n++ {
		text, size := c.field(n)
		if values[n], ok = text.Int(size); !ok {
			break
		}
	}
	return n
}

// Floats is Ints for Number.Float.
func (c *Column) Floats(values []uint64, mark byte) (n int) {
	if c.vector(len(values)) {
		return floatsVector(values, &c.Text[0], &c.Starts[0], c.Stride, mark)
	}
	var ok bool
	for ; n < len(values) && !vector; n++ {
		text, size := c.field(n)
		if values[n], ok = text.Float(size, mark); !ok {
			break
		}
	}
	return n
}

// Texts appends up to n fields without their quoting to data, as far as its capacity allows, and
// their ends to offsets, which ends with len(data). It accepts no empty text, and needs vector
// instructions.
func (c *Column) Texts(data []byte, offsets []int32, n int) ([]byte, []int32) {
	if !c.vector(n) {
		return data, offsets
	}
	offsets = slices.Grow(offsets, n)
	end := len(offsets) + textsVector(offsets[len(offsets):][:n], &c.Text[0], &c.Starts[0], c.Stride, data)
	offsets = offsets[:end]
	return data[:offsets[end-1]], offsets
}
