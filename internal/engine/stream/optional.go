package stream

import (
	"context"
	"maps"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/engine/keep"
	"github.com/shardfeed/shardfeed/internal/storage"
)

// This file handles the optional columns of a packed stream. A token column has one value per token. It is
// optional if Packing.Fills has a fill value for it. A document without the column gets an empty list, which
// the stream's caller replaces with fill values.
//
// An optional column that is missing from the first documents is a late column, which AddOptional adds. Earlier
// releases dropped late columns. To keep the states that they saved valid, late columns are ignored in hashes, and
// in the size limits that decide which documents are packed together.

// OptionalColumns returns the sorted names of the per-token columns that documents may omit because Packing.Fills
// provides a default value.
func (s *Stream) OptionalColumns() []string {
	return slices.Sorted(maps.Keys(s.packing.Fills))
}

func (s *Stream) isOptional(name string) bool {
	_, ok := s.packing.Fills[name]
	return ok
}

// omitsOptionalColumn reports whether the named column is optional and absent from every document in output.
func (s *Stream) omitsOptionalColumn(output *transformOutput, name string) bool {
	if !s.isOptional(name) {
		return false
	}
	if k := output.columnIndex(name); k >= 0 {
		return len(output.columns[k].Data) == 0
	}
	if s.Transform != nil { // the transform did not return the column
		return true
	}
	// Without a transform, output comes straight from the file reader, which omits a column whose type is inconsistent.
	// Fill values must not replace such a column's real values. So check whether the files are known to have the
	// column, from their first rows (Head).
	isInFiles := slices.ContainsFunc(s.Head().Columns(), func(c storage.Column) bool { return c.Name == name })
	return !isInFiles
}

// AddOptional adds c to a packed stream's schema as a per-token column that the first documents lacked. It must be
// called after InferColumns and before any rows are read.
func (s *Stream) AddOptional(c storage.Column) {
	c.Field = keep.Ragged(c.Field)                             // documents vary in length
	fitsInInt64 := c.Kind == "number" && c.Type < batch.Uint64 // the types before Uint64 are the other integers
	if fitsInInt64 {
		c.Type = batch.Int64 // later documents may have wider integers
	}
	s.columns = slices.Insert(s.columns, s.numTokenColumns(), c) // after the last token column
	s.numLateColumns++
	// The file reader normally skips a column that first appears in a later file. Make that an error, or fill
	// values would replace the real ones.
	s.files.Need(c.Name, false)
}

// FindOptional runs the transform on more rows until the named optional column appears or a search limit is reached. It
// is not an error if the column is never found.
func (s *Stream) FindOptional(ctx context.Context, name string) error {
	return s.searchUntil(ctx, func() bool { return slices.Contains(s.TokenColumns(), name) })
}

// detectOptionalColumns adds to the stream's schema any optional columns that first appear in output. A column is added
// only if it appears to hold one value per token, judging by the majority of the documents that have it.
func (s *Stream) detectOptionalColumns(output *transformOutput) {
	// The stream's first column contains the tokens.
	tokenColumn := output.columnIndex(s.columns[0].Name)
	if tokenColumn < 0 {
		return
	}
	for i, c := range s.describeColumns(output) {
		isNumericArray := len(c.Shape) > 0 && keep.Check(c) == nil
		isNewOptional := s.isOptional(c.Name) && !slices.Contains(s.TokenColumns(), c.Name)
		if !isNumericArray || !isNewOptional {
			continue
		}
		votes := 0
		for row := range output.rows() {
			_, numTokens := rowItemRange(&output.columns[tokenColumn], row)
			if _, numValues := rowItemRange(&output.columns[i], row); numValues > 0 {
				votes += keep.LengthVote(numValues, numTokens) // +1 if they are equal, and otherwise -1
			}
		}
		winsTie := votes == 0 && slices.Contains(keep.TokenTypes, c.Name) // these are known to be per-token columns
		if votes > 0 || winsTie {
			s.AddOptional(c)
		}
	}
}
