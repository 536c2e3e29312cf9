package view

import (
	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage"
)

// This file finds a type that can hold the values of one column from several sources. Their types often differ
// only because of the file formats, which store integers in different widths, and may fix the length of lists.

// reconcileColumn returns a column type that can hold the values of both c, a column of t, and the output column
// s.Columns[outputIndex]. It returns false if the two are incompatible.
func (s *schema) reconcileColumn(t *sourceTable, c storage.Column, outputIndex int) (storage.Column, bool) {
	if common, ok := s.commonType(s.Columns[outputIndex], c); ok {
		return common, true
	}
	if tensor, ok := s.reconcileTensor(t, c, outputIndex); ok { // one column has tensors, and the other fixed-size lists
		return tensor, true
	}
	return s.reconcileEmptyLists(t, c, outputIndex) // succeeds if either column has only empty lists, which suit any type
}

// commonType returns a column type that can hold the values of both a and b, such as int64 for int16 and int32. It
// returns false if there is none.
func (s *schema) commonType(a, b storage.Column) (_ storage.Column, ok bool) {
	if s.encodesValues { // with Options.Whole, each cell is an encoded value that carries its own type
		if isNested(a) && isNested(b) {
			return a, true
		}
		if isImageAndDynamic(a, b) || isImageAndDynamic(b, a) {
			a.Kind = "value"
			return a, true
		}
	}
	if s.needsInt64(a, b) {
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
	if differOnlyInLength && s.allowsDifferentLengths(a, b) {
		a.Shape = withLength(a.Shape, -1) // -1 means that the length varies
		return a, true
	}
	return a, false
}

// isImageAndDynamic reports whether a is an image column and b is a dynamically typed column. The two are compatible
// because images are dynamically typed when they are read together with their file names.
func isImageAndDynamic(a, b storage.Column) bool { return a.Kind == "image" && b.Kind == "value" }

// needsInt64 reports whether a and b have different integer types that can be reconciled by widening both to int64.
// Only scalars and one-dimensional lists are widened.
func (s *schema) needsInt64(a, b storage.Column) bool {
	fitsInt64 := func(c storage.Column) bool {
		isNumeric := c.Kind == "number" || s.set.packing != nil // packing also treats booleans as numbers
		return isNumeric && c.Type < batch.Uint64               // the types before Uint64 are the other integers
	}
	isScalarOrFlatList := len(a.Shape) < 2 // checking a is enough, because commonType compares the shapes afterwards
	bothFit := fitsInt64(a) && fitsInt64(b)
	typesDiffer := a.Type != b.Type || a.Kind != b.Kind // booleans and uint8 differ only in their Kind
	return isScalarOrFlatList && bothFit && typesDiffer
}

// allowsDifferentLengths reports whether the list columns a and b can be merged even if their lists differ in length.
func (s *schema) allowsDifferentLengths(a, b storage.Column) bool {
	eitherRagged := a.Ragged() || b.Ragged()
	packedOrBucketed := s.set.packing != nil || s.set.isBucketed
	tokensReadByRow := s.encodesValues && isIntegerList(a) // Options.Whole returns individual rows, which need not stack
	return eitherRagged || packedOrBucketed || tokensReadByRow
}
