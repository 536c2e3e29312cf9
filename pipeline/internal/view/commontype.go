package view

import (
	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/shards"
)

// This file finds a type that can hold the values of one column from several sources. Their types often differ
// only because of the file formats, which store integers in different widths, and may fix the length of lists.

// reconcileColumn returns a column that can hold both column c of table t, and r.Columns[commonIndex], which
// describes the same column in the earlier tables. It returns false if there is none.
func (r *Reader) reconcileColumn(t *sourceTable, c shards.Column, outputIndex int) (shards.Column, bool) {
	if common, ok := r.commonType(r.Columns[outputIndex], c); ok {
		return common, true
	}
	if tensor, ok := r.reconcileTensor(t, c, outputIndex); ok { // one side has tensors, and the other fixed-size lists
		return tensor, true
	}
	return r.reconcileEmptyLists(t, c, outputIndex) // succeeds if one side has only empty lists, which suit any type
}

// commonType returns a column that can hold the rows of both a and b, if there is one. A column has a Type, such as
// int32, and a Kind that tells how to interpret it, such as "number", "image", or the generic "value".
func (r *Reader) commonType(a, b shards.Column) (_ shards.Column, ok bool) {
	if r.encodesValues { // with Options.Whole, each cell is an encoded value that carries its own type
		if isNested(a) && isNested(b) {
			return a, true
		}
		if isImageAndValue(a, b) || isImageAndValue(b, a) {
			a.Kind = "value"
			return a, true
		}
	}
	if r.needsInt64(a, b) {
		a.Type, b.Type = batch.Int64, batch.Int64
		a.Kind, b.Kind = "number", "number"
	}
	if a.Kind != b.Kind {
		return a, false
	}
	if a.Equal(b.Field) {
		return a, true
	}
	differOnlyInLength := isList(a) && isList(b) && a.Item().Equal(b.Item())
	if differOnlyInLength && r.allowsDifferentLengths(a, b) {
		a.Shape = withLength(a.Shape, -1) // -1 means that the length varies
		return a, true
	}
	return a, false
}

// isImageAndValue reports whether a contains images and b generic values. The latter may be images too, since
// Options.ImageNames reads them as values that include their file names.
func isImageAndValue(a, b shards.Column) bool { return a.Kind == "image" && b.Kind == "value" }

// needsInt64 reports whether two columns are scalars or flat lists of different integer types, which int64 can hold.
func (r *Reader) needsInt64(a, b shards.Column) bool {
	fitsInt64 := func(c shards.Column) bool {
		isNumeric := c.Kind == "number" || r.set.packing != nil // packing also treats booleans as numbers
		return isNumeric && c.Type < batch.Uint64               // the types before Uint64 are the other integers
	}
	isScalarOrFlatList := len(a.Shape) < 2 // checking a is enough, because commonType compares the shapes afterwards
	bothFit := fitsInt64(a) && fitsInt64(b)
	typesDiffer := a.Type != b.Type || a.Kind != b.Kind // booleans and uint8 differ only in their Kind
	return isScalarOrFlatList && bothFit && typesDiffer
}

// allowsDifferentLengths reports whether it is normal for two list columns to have different lengths.
func (r *Reader) allowsDifferentLengths(a, b shards.Column) bool {
	eitherRagged := a.Ragged() || b.Ragged()
	packedOrBucketed := r.set.packing != nil || r.set.isBucketed
	tokensReadByRow := r.encodesValues && isIntegerList(a) // Options.Whole returns individual rows, which need not stack
	return eitherRagged || packedOrBucketed || tokensReadByRow
}
