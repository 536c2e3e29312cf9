package parquet

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"

	"github.com/apache/arrow/go/v15/arrow"
	arrays "github.com/apache/arrow/go/v15/arrow/array"
	"github.com/apache/arrow/go/v15/arrow/bitutil"
	arrowmem "github.com/apache/arrow/go/v15/arrow/memory"

	"github.com/shardfeed/shardfeed/internal/platform/memory"
	"github.com/shardfeed/shardfeed/internal/storage/format"
)

// columnReader reads the values of one leaf column in a row group, together with their repetition and definition
// levels, one block of rows at a time.
type columnReader struct {
	pageReader
	// The repetition and definition levels of the current block.
	repetitions, definitions []byte
	implicitLevels           int            // the number of levels omitted from definitions because no null has occurred yet
	nonNull                  valueBuffer    // the non-null values of the current block
	padded                   valueBuffer    // the values with a zero or empty slot for each null
	previous                 [2]valueBuffer // the previous block's nonNull and padded buffers, which may still be in use
	kept                     keptIndices
}

// These pools recycle column readers and page buffers. A row group's readers are pooled together, so that each column
// of the next row group gets the buffers that already have its size.
var (
	columnReaderPool = sync.Pool{New: func() any { return new([]*columnReader) }}
	bodyPool         = sync.Pool{New: func() any { return new([]byte) }}
)

// valueBuffer holds decoded values. For variable-length values, offsets contains the start of each value and the end
// of the last one.
type valueBuffer struct {
	data    []byte
	offsets []int32
}

// read reads the given number of rows into c's buffers. It fails if the column has fewer rows left.
func (c *columnReader) read(rows int) error {
	c.nonNull, c.previous[0] = c.previous[0], c.nonNull
	c.padded, c.previous[1] = c.previous[1], c.padded
	c.kept.current, c.kept.previous = c.kept.previous[:0], c.kept.current
	c.repetitions = c.repetitions[:0]
	c.definitions = c.definitions[:0]
	c.implicitLevels = 0
	c.nonNull.data = c.nonNull.data[:0]
	if c.width == 0 {
		c.nonNull.offsets = append(c.nonNull.offsets[:0], 0)
	}
	for rows > 0 || c.isRepeated { // the last row may continue on the next page
		if c.page.remaining == 0 {
			if err := c.next(); errors.Is(err, io.EOF) && rows == 0 {
				return nil
			} else if err != nil {
				return err
			}
			continue
		}
		n := min(rows, c.page.remaining)
		if c.isRepeated {
			n = c.countValues(&rows)
		} else {
			rows -= n
		}
		if n == 0 {
			return nil
		}
		if err := c.take(n); err != nil {
			return err
		}
	}
	return nil
}

// countValues returns how many values on the current page belong to the unfinished row, if any, and the next *rows
// rows. It decrements *rows for each row that starts among those values.
func (c *columnReader) countValues(rows *int) int {
	for n := 0; n < c.page.remaining; {
		if c.page.repetition[n] == 0 {
			if *rows == 0 {
				return n
			}
			*rows--
		}
		next := bytes.IndexByte(c.page.repetition[n+1:], 0)
		if next < 0 {
			break
		}
		n += 1 + next
	}
	return c.page.remaining
}

// take moves the next n values, including nulls, from the current page to the current block.
func (c *columnReader) take(n int) error {
	p, to := &c.page, &c.nonNull
	p.remaining -= n
	if c.isRepeated {
		c.repetitions, p.repetition = append(c.repetitions, p.repetition[:n]...), p.repetition[n:]
	}
	if p.allDefined {
		c.implicitLevels += n
		if len(c.definitions) > 0 {
			c.flushImplicitLevels()
		}
	} else if c.maxDefinition > 0 {
		c.flushImplicitLevels()
		levels := p.definition[:n]
		c.definitions, p.definition = append(c.definitions, levels...), p.definition[n:]
		n = bytes.Count(levels, []byte{c.maxDefinition})
	}
	if c.kept.isEnabled && n > 0 {
		if p.usesDictionary {
			return c.takeIndices(n)
		} else if err := c.expandIndices(); err != nil {
			return err
		}
	}
	if size := len(to.data) + n*c.width; size > cap(to.data) { // append would grow by only 25%, and so copy more often
		larger, err := format.ReuseOrReserve(nil, size+max(min(len(to.data), 4*format.BlockBytes), len(to.data)/4))
		if err != nil {
			return err
		}
		to.data = append(larger[:0], to.data...)
	}
	switch {
	case n == 0 || c.typ.ID() == arrow.NULL:
	case p.usesDictionary && c.width > 0:
		for n > 0 {
			index, err := c.indices.next(n)
			if err != nil {
				return err
			}
			if begin := len(to.data); c.indices.packed == nil { // a run of equal values, as in an attention mask
				to.data = appendFromDictionary(to.data, c.dictionary.data, index[:1], c.width)[:begin+len(index)*c.width]
				repeatFirst(to.data[begin:], c.width)
			} else {
				to.data = appendFromDictionary(to.data, c.dictionary.data, index, c.width)
			}
			n -= len(index)
		}
	case c.width > 0:
		to.data = append(to.data, p.decoded.data[:n*c.width]...)
		p.decoded.data = p.decoded.data[n*c.width:]
	default:
		return c.takeByteArrays(n)
	}
	return nil
}

// flushImplicitLevels appends the definition levels that were omitted for pages without nulls to c.definitions.
func (c *columnReader) flushImplicitLevels() {
	for ; c.implicitLevels > 0; c.implicitLevels-- {
		c.definitions = append(c.definitions, c.maxDefinition)
	}
}

// takeByteArrays moves the next n variable-length values from the current page to the current block.
func (c *columnReader) takeByteArrays(n int) error {
	p := &c.page
	data := c.nonNull.data
	offsets := c.nonNull.offsets
	var addErr error
	add := func(text []byte) {
		if len(data)+len(text) > format.MaxBlockBytes {
			addErr = errTooLarge
		} else if len(text) > cap(data)-len(data) && addErr == nil { // append would grow by only 25%, and so copy more often
			data, addErr = memory.Grow(data, len(text)+min(len(data), format.BlockBytes))
		}
		if addErr == nil {
			data = append(data, text...)
		}
		offsets = append(offsets, int32(len(data)))
	}
	switch {
	case p.usesDictionary:
		for n > 0 {
			index, err := c.indices.next(n)
			if err != nil {
				return err
			}
			for _, k := range index {
				text, _ := cutLengthPrefixed(c.dictionary.data[c.dictionary.offsets[k]:])
				add(text)
			}
			n -= len(index)
		}
	case p.byteArrays != nil:
		for range n {
			var text []byte
			text, p.byteArrays = cutLengthPrefixed(p.byteArrays)
			add(text)
		}
	default:
		for i := range n {
			add(p.decoded.data[p.decoded.offsets[i]:p.decoded.offsets[i+1]])
		}
		p.decoded.offsets = p.decoded.offsets[n:]
	}
	c.nonNull.data, c.nonNull.offsets = data, offsets
	return addErr
}

var errTooLarge = fmt.Errorf("the values in a Parquet column are too large to read: "+
	"the rows that are decoded together exceed the limit of %d bytes", format.MaxBlockBytes)

// appendFromDictionary appends to dst the dictionary entry for each element of index. Each entry is width bytes long.
func appendFromDictionary(dst, dictionary []byte, index []int32, width int) []byte {
	begin := len(dst)
	dst = slices.Grow(dst, len(index)*width)[:begin+len(index)*width]
	switch width {
	case 1:
		gather(dst[begin:], dictionary, index)
	case 2:
		gather(arrow.GetData[uint16](dst[begin:]), arrow.GetData[uint16](dictionary), index)
	case 4:
		gather(arrow.GetData[uint32](dst[begin:]), arrow.GetData[uint32](dictionary), index)
	case 8:
		gather(arrow.GetData[uint64](dst[begin:]), arrow.GetData[uint64](dictionary), index)
	default:
		for i, k := range index {
			copy(dst[begin+i*width:][:width], dictionary[int(k)*width:])
		}
	}
	return dst
}

func gather[T any](to, dictionary []T, index []int32) {
	i := 0
	for ; i+4 <= len(index); i += 4 { // unrolling saves a third of the time
		values, at := (*[4]T)(to[i:i+4:i+4]), (*[4]int32)(index[i:i+4:i+4])
		values[0] = dictionary[at[0]]
		values[1] = dictionary[at[1]]
		values[2] = dictionary[at[2]]
		values[3] = dictionary[at[3]]
	}
	for ; i < len(index); i++ {
		to[i] = dictionary[index[i]]
	}
}

// repeatFirst fills values by repeating its first n elements.
func repeatFirst[T any](values []T, n int) {
	for ; n < len(values); n *= 2 {
		copy(values[n:], values[:n])
	}
}

// buildArray returns the values of the current block as an Arrow array. It omits entries whose definition level is
// below minLevel, because they stand for an enclosing list that is empty or null.
func (c *columnReader) buildArray(minLevel byte) arrow.Array {
	if len(c.kept.current) > 0 {
		return c.buildDictionaryArray()
	}
	n := len(c.definitions)
	w := c.nonNull
	valid := []byte(nil)
	nulls := n - bytes.Count(c.definitions, []byte{c.maxDefinition})
	switch {
	case nulls > 0:
		w, valid, n = c.padNulls(minLevel)
		nulls = n - bitutil.CountSetBits(valid, 0, n)
	case n > 0: // there are no nulls, so n is already the value count
	case c.width > 0:
		n = len(w.data) / c.width
	default:
		n = len(w.offsets) - 1
	}
	buffers := []*arrowmem.Buffer{nil}
	if nulls > 0 {
		buffers[0] = arrowmem.NewBufferBytes(valid)
	}
	typ := c.typ
	switch {
	case c.isInt96():
		times := &arrow.TimestampType{TimeZone: typ.(*arrow.TimestampType).TimeZone}
		w.data, times.Unit = convertInt96(w.data)
		typ = times
	case c.typ.ID() == arrow.NULL:
		return arrays.NewNull(n)
	case c.typ.ID() == arrow.BOOL:
		bits := make([]byte, bitutil.BytesForBits(int64(n)))
		for i, is := range w.data {
			bitutil.SetBitTo(bits, i, is != 0)
		}
		w.data = bits
	case c.width == 0:
		buffers = append(buffers, arrowmem.NewBufferBytes(arrow.GetBytes(w.offsets)))
	}
	buffers = append(buffers, arrowmem.NewBufferBytes(w.data))
	return arrays.MakeFromData(arrays.NewData(typ, n, buffers, nil, nulls, 0))
}

// padNulls returns the values of the current block with a zero or empty slot inserted for each null. It also returns
// the validity bitmap and the number of slots. Entries whose definition level is below minLevel get no slot.
func (c *columnReader) padNulls(minLevel byte) (w valueBuffer, valid []byte, n int) {
	levels := c.definitions
	if minLevel > 0 {
		levels = slices.DeleteFunc(slices.Clone(levels), func(level byte) bool { return level < minLevel })
	}
	n = len(levels)
	valid = make([]byte, bitutil.BytesForBits(int64(n)))
	from := append(c.nonNull.data, make([]byte, c.width)...) // scatter reads one extra value if the block ends with nulls
	switch c.width {
	case 0:
		w = valueBuffer{c.nonNull.data, format.ReuseOrMake(c.padded.offsets, n+1)}
		w.offsets[0], c.padded.offsets = 0, w.offsets
		scatter(w.offsets[1:], append(c.nonNull.offsets, 0)[1:], levels, c.maxDefinition, valid)
		for i, end := range w.offsets[1:] {
			w.offsets[i+1] = max(end, w.offsets[i])
		}
	case 4:
		w.data = format.ReuseOrMake(c.padded.data, 4*n)
		c.padded.data = w.data
		scatter(arrow.GetData[uint32](w.data), arrow.GetData[uint32](from), levels, c.maxDefinition, valid)
	case 8:
		w.data = format.ReuseOrMake(c.padded.data, 8*n)
		c.padded.data = w.data
		scatter(arrow.GetData[uint64](w.data), arrow.GetData[uint64](from), levels, c.maxDefinition, valid)
	default:
		w.data = make([]byte, c.width*n)
		for i, level := range levels {
			if level == c.maxDefinition {
				bitutil.SetBit(valid, i)
				from = from[copy(w.data[i*c.width:], from[:c.width]):]
			}
		}
	}
	return w, valid, n
}

// scatter copies consecutive values from src to each dst[i] for which levels[i] is maxLevel, and sets bit i of valid.
// It zeroes the other elements of dst. The loop avoids branches, because nulls are hard to predict.
func scatter[T int32 | uint32 | uint64](dst, src []T, levels []byte, maxLevel byte, valid []byte) {
	next := 0
	for i, level := range levels {
		var value T
		validBit := 0
		if level == maxLevel {
			validBit = 1
		}
		v := src[next]
		if validBit == 1 {
			value = v
		}
		dst[i] = value
		valid[i/8] |= byte(validBit) << (i % 8)
		next += validBit
	}
}
