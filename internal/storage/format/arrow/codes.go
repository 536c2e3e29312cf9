package arrow

import (
	"fmt"
	"math"
	"slices"

	"github.com/apache/arrow/go/v15/arrow"
	arrays "github.com/apache/arrow/go/v15/arrow/array"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
)

// This file reads the columns that become integer codes, either as categories or by hashing.

// numHashCodes returns the result of format.Set.NumHashCodes, or 0 if n has no Set.
func (n *File) numHashCodes(column string) int64 {
	if n.Set == nil {
		return 0
	}
	return n.Set.NumHashCodes(column)
}

// KeepsDictionary reports whether Read should return the top-level field with the given index as a dictionary array, if
// it is stored as one.
func (n *File) KeepsDictionary(field int) bool {
	return slices.ContainsFunc(n.columns, func(c flatColumn) bool { return c.path[0] == field && c.mayKeepDictionary() })
}

// isTextList reports whether t is a list of text or bytes. That includes a list of nulls, which is the type that pandas
// gives to empty lists.
func isTextList(t arrow.DataType) bool {
	list, ok := t.(arrow.ListLikeType)
	if !ok || t.ID() == arrow.MAP {
		return false
	}
	_, kind := valueType(list.Elem())
	return kind == ipcfile.Text || kind == ipcfile.Bytes || kind == ""
}

// prepareHashing adapts a column of Arrow type t that is to get n hash codes. A list of text would be read as JSON, which
// hides that it is a list and alters bytes, so its items are hashed here. format.Hashes handles the other columns.
func (f *flatColumn) prepareHashing(t arrow.DataType, n int64) {
	_, kind := valueType(t)
	switch {
	case isTextList(t):
		f.Kind, f.Type, f.Shape, f.numItemCodes = ipcfile.Number, batch.Int64, format.Ragged, n
		if fixed, ok := t.(*arrow.FixedSizeListType); ok && fixed.Len() > 0 {
			f.Shape = []int{int(fixed.Len())}
		}
		f.Encodings = format.HashedEncodings(f.Encodings, n)
	case f.Kind == ipcfile.JSON && kind != ipcfile.Text:
		f.Column = format.UnreadableColumn(f.Name, 0, fmt.Errorf("cannot hash column %q: only text, bytes, integers and lists of them "+
			"can be hashed, but its type is %v; write the column as text, or remove it from Options.Types", f.Name, t))
	}
}

// readItems returns the items of the column's lists as a column of scalars.
func (f *flatColumn) readItems(items arrow.Array, null []bool) (format.Column, error) {
	c := format.NumberColumn(f.Name, f.Type)
	c.Kind, c.Unit = f.Kind, f.Unit
	if f.numItemCodes > 0 {
		c = format.BytesColumn(f.Name, ipcfile.Bytes)
	}
	c.Rows = items.Len()
	c, err := readValues(c, items, null)
	if f.numItemCodes == 0 || err != nil {
		return c, err
	}
	return c.Hash(f.numItemCodes)
}

// sharedDictionary is the dictionary of a column's previous block.
type sharedDictionary struct {
	source arrow.ArrayData
	values *format.Dictionary
}

// mayKeepDictionary reports whether the column can be read with format.Column.Indices.
func (f *flatColumn) mayKeepDictionary() bool {
	isInteger := f.Kind == ipcfile.Number && f.Shape == nil && f.Type < batch.Float16 && f.Unit == 0
	isPlain := len(f.path) == 1 && f.key == nil && f.encoder == nil && f.Fault == ""
	return f.isCoded && isPlain && (isInteger || f.Kind == ipcfile.Text || f.Kind == ipcfile.Bytes)
}

// readIndices returns a block of the column without expanding its dictionary. It updates last if a has another one.
func (f *flatColumn) readIndices(a *arrays.Dictionary, last *sharedDictionary) (format.Column, error) {
	if source := a.Data().Dictionary(); source != last.source {
		values := f.Empty()
		values.Rows = source.Len()
		values, err := readValues(values, a.Dictionary(), addNulls(nil, a.Dictionary()))
		if err != nil {
			return values, err
		}
		source.Retain() // Arrow's reader releases a record when it reads the next
		*last = sharedDictionary{source, &format.Dictionary{Values: values}}
	}
	c := f.Empty()
	c.Rows, c.Null, c.Dictionary = a.Len(), addNulls(nil, a), last.values
	if indices, ok := a.Indices().(*arrays.Int32); ok {
		c.Indices = indices.Int32Values()
	} else {
		c.Indices = make([]int32, c.Rows)
		for i := range c.Indices {
			c.Indices[i] = int32(max(-1, min(a.GetValueIndex(i), math.MaxInt32)))
		}
	}
	for i, index := range c.Indices {
		if uint32(index) >= uint32(c.Dictionary.Values.Rows) && (c.Null == nil || !c.Null[i]) {
			return c, invalidIndexError(c.Name, i, int(index), c.Dictionary.Values.Rows)
		}
	}
	return c, nil
}

func invalidIndexError(column string, row, index, values int) error {
	return &format.RowError{Row: row, Err: fmt.Errorf("the Arrow data is corrupt: "+
		"a row of column %q refers to value %d, but the column stores only %d values", column, index, values)}
}
