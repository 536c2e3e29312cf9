// Package keep describes the columns of Packing.Keep, for streams and for counted rows.
//
// A kept column has any number of items for each document, such as the patches of its images. A packed
// batch has them end to end. Documents without items say nothing about the type and shape of an item,
// and a stream may begin with many of them. So unlike other columns, a kept one isn't fixed when the
// data opens. [Fields] learns it from the first document that has items, and refuses any other.
//
// The column [Positions] is special. Its items are the positions of the tokens, so it has one for each
// token, or none. An item is one integer, or one for each axis.
package keep

import (
	"fmt"
	"slices"
	"sync"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/shards"
)

// Kind is the shards.Column.Kind of a kept column.
const Kind = "kept"

// Positions is the name of the column with the positions of the tokens.
const Positions = "position_ids"

// TokenTypes are the columns in which the processors of transformers mark the tokens of images. Plain text
// may lack them, and has 0 there. They have a value for each token, so they needn't be kept.
var TokenTypes = []string{"token_type_ids", "mm_token_type_ids"}

// TooLongAdvice completes the error for a document with kept values that doesn't fit into a row.
const TooLongAdvice = "a document with values in kept columns cannot be split across rows; " +
	`increase the packed length, or set Packing.TooLong to "drop" to skip such documents`

// FillAdvice completes the messages about a column that may have a value for each token.
const FillAdvice = "if a per-token column is missing from some documents, " +
	"set a fill value for it in Options.Fill (only in the sources that have the column)"

// maxAxes is the most axes that the feed can describe to Python.
const maxAxes = 8

// Check fails if a column can't be kept. Bytes can, since shards store lists of uint8 as bytes.
func Check(c shards.Column) error {
	switch {
	case c.Kind != "number" && c.Kind != "bool" && c.Kind != "binary":
		return fault.Optionf("column %q contains %s values, but Packing.Keep supports only numbers and arrays; "+
			"convert the column in a transform", c.Name, c.Kind)
	case len(c.Shape) > maxAxes:
		return fault.Optionf("column %q has %d dimensions, but Packing.Keep supports at most %d; "+
			"flatten some of the dimensions", c.Name, len(c.Shape), maxAxes)
	case c.Name == Positions && (c.Type >= batch.Float16 || len(c.Shape) < 1 || len(c.Shape) > 2):
		return fmt.Errorf("invalid position column %v: must contain one integer or one vector of integers per token", c.Field)
	}
	return nil
}

// Ragged returns a field with a first axis of any length. A single value becomes one item.
func Ragged(f batch.Field) batch.Field {
	f.Shape = append([]int{-1}, f.Item().Shape...)
	return f
}

// Items returns the values that a document has in a column, and the number of its items. nulls are
// those of the column, or nil. A null document has no items.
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

// LengthVote compares the length of a list with the number of tokens in its row. It returns 1 if they are equal,
// -1 if they differ, and 0 if both are empty.
func LengthVote(length, tokens int) int {
	if length != tokens {
		return -1
	}
	return min(1, length)
}

// IsFilled reports whether the user has given a value for the nulls of a column. They then count as that.
func IsFilled(column string, opts shards.Options) bool {
	_, named := opts.Fill[column]
	_, all := opts.Fill["*"]
	return named || all
}

// CheckNull fails if a document has a null, other than in place of all its values in a kept column or in TokenTypes.
// Data with kept columns is opened with Options.Nulls, which would turn the others into zeros.
func CheckNull(column string, null batch.Null, kept []string, opts shards.Options) error {
	if !null.Any() || IsFilled(column, opts) || null.Row && (slices.Contains(kept, column) || slices.Contains(TokenTypes, column)) {
		return nil
	}
	return fault.Optionf("column %q contains a null value; set a replacement value with Options.Fill", column)
}

// Fields remembers the type and shape of the kept columns. The zero value knows none. Several
// goroutines may use it at once.
type Fields struct {
	known sync.Map // of batch.Field, by name
}

// Learn takes the field of a document that has items. It fails if an earlier one has had another.
func (all *Fields) Learn(f batch.Field) error {
	f = Ragged(f)
	stored, _ := all.known.LoadOrStore(f.Name, f)
	switch first := stored.(batch.Field); {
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

// Of returns the ragged field of a column. If no document has had items yet, it returns a list of
// bytes, and false.
func (all *Fields) Of(name string) (_ batch.Field, known bool) {
	if f, ok := all.known.Load(name); ok {
		return f.(batch.Field), true
	}
	return batch.Field{Name: name, Type: batch.Uint8, Shape: []int{-1}}, false
}
