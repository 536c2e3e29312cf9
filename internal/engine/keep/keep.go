// Package keep validates the columns of Packing.Keep, called kept columns, for both streams and indexed datasets.
//
// Packing joins tokenized documents into rows. A kept column carries other data of each document along, such
// as the patches of its images. A document may have any number of such items, and a packed batch concatenates
// them.
//
// A document without items reveals neither their type nor their shape, and a stream may begin with many such
// documents. So [Fields] learns both from the first document that has items, and rejects later ones that
// differ.
//
// The column [Positions] is special: a document has either one item per token or none. An item is one integer,
// or one integer for each axis of a multidimensional position.
package keep

import (
	"fmt"
	"slices"
	"sync"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/storage"
)

// Kind is the shards.Column.Kind of a kept column.
const Kind = "kept"

// Positions is the name of the column with the positions of the tokens.
const Positions = "position_ids"

// TokenTypes are the columns in which Hugging Face processors mark image tokens. They default to 0 in
// text-only documents. They have one value per token, so they are packed without being listed in Packing.Keep.
var TokenTypes = []string{"token_type_ids", "mm_token_type_ids"}

// TooLongAdvice completes the error for a document with kept values that doesn't fit into a row.
const TooLongAdvice = "a document with values in kept columns cannot be split across rows; " +
	`increase the packed length, or set Packing.TooLong to "drop" to skip such documents`

// FillAdvice completes the messages about a column that may have a value for each token.
const FillAdvice = "if a per-token column is missing from some documents, " +
	"set a fill value for it with the Options.Fill option (only in the sources that have the column)"

// maxAxes is the maximum number of dimensions that the reader process can describe to Python.
const maxAxes = 8

// Check returns an error if column c cannot be listed in Packing.Keep, which carries numeric data through sequence
// packing. Binary columns are allowed, because shards store lists of uint8 as bytes.
func Check(c storage.Column) error {
	isNumeric := c.Kind == "number" || c.Kind == "bool" || c.Kind == "binary"
	isInteger := c.Type < batch.Float16 // the types from Float16 on are the floats
	// Positions have the shape [tokens] or [tokens, axes].
	isValidPositions := isInteger && (len(c.Shape) == 1 || len(c.Shape) == 2)
	switch {
	case !isNumeric:
		return fault.Optionf("column %q contains %s values, but Packing.Keep supports only numbers and arrays; "+
			"convert the column to numbers before packing, or remove it from Packing.Keep", c.Name, c.Kind)
	case len(c.Shape) > maxAxes:
		return fault.Optionf("column %q has %d dimensions, but Packing.Keep supports at most %d; "+
			"flatten some of the dimensions", c.Name, len(c.Shape), maxAxes)
	case c.Name == Positions && !isValidPositions:
		return fmt.Errorf("the token positions in column %v have an invalid type or shape; "+
			"the column must contain one integer or one vector of integers per token", c.Field)
	}
	return nil
}

// Ragged returns f with a first axis of variable length (-1). The shape [3, 4] becomes [-1, 4], and a scalar [-1].
func Ragged(f batch.Field) batch.Field {
	f.Shape = append([]int{-1}, f.Item().Shape...)
	return f
}

// Items returns the raw data in one row of column c, and the row's length along its first axis. A null row is treated
// as empty. nulls must be nil or contain one entry per row.
func Items(c *batch.Column, nulls []batch.Null, row int) (values []byte, n int) {
	if nulls != nil && nulls[row].Row {
		return nil, 0
	}
	items := c.Row(row)
	if len(items.Data) == 0 {
		return nil, 0
	}
	return items.Data, items.Rows
}

// LengthVote helps to guess whether a column has one value per token: callers add up the votes of several documents.
// length is a document's number of values in the column. The vote is 1 if that equals its number of tokens, -1 if
// they differ, and 0 if both are zero.
func LengthVote(length, tokens int) int {
	if length != tokens {
		return -1
	}
	if length == 0 {
		return 0
	}
	return 1
}

// HasFillValue reports whether Options.Fill has a replacement value for the nulls of a column.
func HasFillValue(column string, opts storage.Options) bool {
	_, named := opts.Fill[column]
	_, all := opts.Fill["*"]
	return named || all
}

// CheckNull returns an error if a null in the given column would silently become zero. The file reader leaves this
// check to its caller when Packing.Keep is set; kept lists the columns in that option.
//
// Nulls are allowed if the column has a fill value. In kept columns and TokenTypes, a document's entire value may
// also be null.
func CheckNull(column string, null batch.Null, kept []string, opts storage.Options) error {
	if !null.Any() || HasFillValue(column, opts) {
		return nil
	}
	mayBeOmitted := slices.Contains(kept, column) || slices.Contains(TokenTypes, column)
	if null.Row && mayBeOmitted {
		return nil
	}
	return fault.Optionf("column %q contains a null value; set a replacement value with Options.Fill", column)
}

// Fields records the type and shape of each kept column. The zero value is ready to use, and is safe for concurrent
// use.
type Fields struct {
	known sync.Map // maps a column name to its batch.Field
}

// Learn records f, the type and shape of a column in a non-empty document. It returns an error if they conflict with
// those of an earlier document.
func (fs *Fields) Learn(f batch.Field) error {
	f = Ragged(f)
	stored, _ := fs.known.LoadOrStore(f.Name, f)
	first := stored.(batch.Field)
	switch {
	case !slices.Equal(f.Shape, first.Shape) && f.Name == Positions:
		return fmt.Errorf("column %q has %d values per token in this document, but %d in other documents; "+
			"use the same number in all documents", f.Name, f.Item().Values(), first.Item().Values())
	case !slices.Equal(f.Shape, first.Shape):
		return fmt.Errorf("column %q has trailing dimensions %v in this document, but %v in other documents; "+
			"only the first dimension may vary, so resize, pad or flatten the arrays", f.Name, f.Shape[1:], first.Shape[1:])
	case f.Type != first.Type:
		return fmt.Errorf("column %q has type %v in this document, but %v in other documents; "+
			"use the same type in all documents", f.Name, f.Type, first.Type)
	}
	return nil
}

// Of returns the type and shape recorded for the named column, with a variable-length first axis. If none has been
// recorded yet, it returns a byte list as a placeholder, and false.
func (fs *Fields) Of(name string) (_ batch.Field, known bool) {
	if f, ok := fs.known.Load(name); ok {
		return f.(batch.Field), true
	}
	return batch.Field{Name: name, Type: batch.Uint8, Shape: []int{-1}}, false
}
