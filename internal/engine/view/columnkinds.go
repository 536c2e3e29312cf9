package view

import (
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/engine/document"
	"github.com/shardfeed/shardfeed/internal/storage"
)

// This file contains small helpers that look up and classify columns.

// These are the column names that Hugging Face transformers uses.
const (
	inputIDs      = "input_ids"
	labels        = document.Labels
	positionIDs   = document.Positions
	attentionMask = document.AttentionMask
)

// columnIndex returns the index of the named column, or -1.
func columnIndex(columns []storage.Column, name string) int {
	return slices.IndexFunc(columns, func(c storage.Column) bool { return c.Name == name })
}

// hasColumn reports whether one of the columns has the given name.
func hasColumn(columns []storage.Column, name string) bool { return columnIndex(columns, name) >= 0 }

func columnNames(columns []storage.Column) (all []string) {
	for _, c := range columns {
		all = append(all, c.Name)
	}
	return all
}

// describeColumn formats the name and type of c for use in error messages.
func describeColumn(c storage.Column) string {
	if c.Kind == "number" {
		return c.Field.String()
	}
	return c.Name + " " + c.Kind
}

// isNumber reports whether a column has a single number in each row.
func isNumber(c storage.Column) bool { return c.Kind == "number" && len(c.Shape) == 0 }

// isList reports whether each row of a column is an array of numbers or booleans.
func isList(c storage.Column) bool {
	return len(c.Shape) > 0 && (c.Kind == "number" || c.Kind == "bool")
}

// isRagged reports whether a column contains lists of varying length.
func isRagged(c storage.Column) bool { return isList(c) && c.Ragged() }

// isIntegerList reports whether a column contains lists of integers.
func isIntegerList(c storage.Column) bool {
	isInteger := c.Kind == "number" && c.Type < batch.Float16 // the integer types come before the floats
	return isInteger && len(c.Shape) == 1
}

// isNested reports whether c can hold nested values, such as JSON objects.
func isNested(c storage.Column) bool { return c.Kind == "value" || c.Kind == "json" }

// asUint8Lists reinterprets a binary column as a column of uint8 lists, because shard files store uint8 and bool lists
// as bytes. Other columns are returned unchanged.
func asUint8Lists(c storage.Column) storage.Column {
	if c.Kind == "binary" {
		c.Kind = "number"
	}
	return c
}

// int64ListColumn returns the schema of a column of variable-length int64 lists.
func int64ListColumn(name string) storage.Column {
	return storage.Column{Field: batch.Field{Name: name, Type: batch.Int64, Shape: []int{-1}}, Kind: "number"}
}

// withLength returns a copy of shape with its first dimension set to length. A length of -1 means variable.
func withLength(shape []int, length int) []int { return append([]int{length}, shape[1:]...) }

// bytesField returns a field with the given name that holds a variable-length byte string in each row.
func bytesField(name string) batch.Field {
	return batch.Field{Name: name, Type: batch.Uint8, Shape: []int{-1}}
}
