package parquet

import (
	"bytes"

	"github.com/apache/arrow/go/v15/arrow"
	arrays "github.com/apache/arrow/go/v15/arrow/array"
	"github.com/apache/arrow/go/v15/arrow/bitutil"
	arrowmem "github.com/apache/arrow/go/v15/arrow/memory"

	"github.com/shardfeed/shardfeed/internal/platform/memory"
	"github.com/shardfeed/shardfeed/internal/storage/format"
)

// This file reads a column as indices into its dictionary page. The columns that become integer codes are read that way,
// so that each distinct value is hashed or looked up only once in a row group.

// keptIndices holds the state of a columnReader that does not expand its dictionary.
type keptIndices struct {
	isEnabled         bool
	current, previous []int32         // the indices of the non-null values of two blocks; the previous may still be in use
	dictionary        arrow.ArrayData // the dictionary page in Arrow's layout; nil until a block needs it
}

// canKeepIndices reports whether l is a column of single strings or integers.
func (l *leaf) canKeepIndices() bool {
	isString := l.typ.ID() == arrow.STRING || l.typ.ID() == arrow.BINARY
	return !l.isRepeated && len(l.column.Path()) == 1 && (isString || arrow.IsInteger(l.typ.ID()))
}

// takeIndices moves the indices of the next n non-null values from the current page to the current block.
func (c *columnReader) takeIndices(n int) error {
	for n > 0 {
		index, err := c.indices.next(n)
		if err != nil {
			return err
		}
		c.kept.current, n = append(c.kept.current, index...), n-len(index)
	}
	return nil
}

// maxExpansion is the size in bytes that a column of a block may reach where its dictionary ends.
const maxExpansion = 16 * format.BlockBytes

// rowsBeforePlainPages returns how many of the next rows belong in the next block.
//
// A block's length is chosen from the size of the previous block, which says nothing about the values after a switch
// from the dictionary to plain pages. A block that contains the switch must also expand all its indices. If either could
// make a block large, each block ends with its page, up to and including the first plain page.
func (c *columnReader) rowsBeforePlainPages(rows int) (int, error) {
	hasStringDictionary := c.width == 0 && !c.isRepeated && c.dictionary.data != nil
	if !hasStringDictionary || c.isPastDictionary {
		return rows, nil
	}
	size := c.uncompressedBytes
	if c.kept.isEnabled {
		size += int64(rows) * int64(c.longestEntry)
	}
	if size <= maxExpansion {
		return rows, nil
	}
	for c.page.remaining == 0 {
		if err := c.next(); err != nil {
			return 0, err
		}
	}
	c.isPastDictionary = c.page.byteArrays != nil || c.page.decoded.offsets != nil
	return min(rows, c.page.remaining), nil
}

// expandIndices replaces the indices of the current block with their values, and stops keeping indices. Writers switch
// to plain pages once a dictionary has grown too large.
func (c *columnReader) expandIndices() error {
	index, to := c.kept.current, &c.nonNull
	c.kept.isEnabled, c.kept.current = false, index[:0]
	if c.width > 0 {
		to.data = appendFromDictionary(to.data, c.dictionary.data, index, c.width)
		return nil
	}
	for _, k := range index {
		text, _ := cutLengthPrefixed(c.dictionary.data[c.dictionary.offsets[k]:])
		if len(to.data)+len(text) > format.MaxBlockBytes {
			return errTooLarge
		}
		data, err := memory.Append(to.data, text...)
		if err != nil {
			return err
		}
		to.data = data
		to.offsets = append(to.offsets, int32(len(to.data)))
	}
	return nil
}

// buildDictionaryArray returns the current block as an Arrow dictionary array.
func (c *columnReader) buildDictionaryArray() arrow.Array {
	if c.kept.dictionary == nil {
		c.kept.dictionary = c.copyDictionary()
	}
	indices, buffers := c.kept.current, make([]*arrowmem.Buffer, 2)
	nulls := max(0, len(c.definitions)-len(indices))
	if nulls > 0 {
		valid := make([]byte, bitutil.BytesForBits(int64(len(c.definitions))))
		indices, buffers[0] = make([]int32, len(c.definitions)), arrowmem.NewBufferBytes(valid)
		scatter(indices, append(c.kept.current, 0), c.definitions, c.maxDefinition, valid)
	}
	buffers[1] = arrowmem.NewBufferBytes(arrow.GetBytes(indices))
	typ := &arrow.DictionaryType{IndexType: arrow.PrimitiveTypes.Int32, ValueType: c.typ}
	return arrays.MakeFromData(arrays.NewDataWithDictionary(typ, len(indices), buffers, nulls, 0, c.kept.dictionary.(*arrays.Data)))
}

// copyDictionary returns the values of the dictionary page.
func (c *columnReader) copyDictionary() arrow.ArrayData {
	if c.width > 0 {
		data := bytes.Clone(c.dictionary.data)
		return arrays.NewData(c.typ, len(data)/c.width, []*arrowmem.Buffer{nil, arrowmem.NewBufferBytes(data)}, nil, 0, 0)
	}
	n := len(c.dictionary.offsets)
	data, offsets := make([]byte, 0, len(c.dictionary.data)), make([]int32, n+1)
	for i, begin := range c.dictionary.offsets {
		text, _ := cutLengthPrefixed(c.dictionary.data[begin:])
		data = append(data, text...)
		offsets[i+1] = int32(len(data))
	}
	return arrays.NewData(c.typ, n, []*arrowmem.Buffer{nil, arrowmem.NewBufferBytes(arrow.GetBytes(offsets)), arrowmem.NewBufferBytes(data)}, nil, 0, 0)
}
