package stream

import (
	"context"
	"maps"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/pipeline/internal/keep"
	"github.com/shardfeed/shardfeed/shards"
)

// This file handles the optional columns of a packed stream. A token column has one value per token. It is
// optional if Packing.Fills has a fill value for it. A document without the column gets an empty list, which
// the stream's caller replaces with fill values.
//
// An optional column that is missing from the first documents is added later, by AddOptional. Earlier releases
// dropped such a column. To keep their saved states valid, an added column is ignored in hashes and in the
// size limits that decide which documents are packed together.

// Optional returns the names of the token columns that a document of a packed stream may lack.
func (s *Stream) Optional() []string {
	return slices.Sorted(maps.Keys(s.packing.Fills))
}

func (s *Stream) isOptional(name string) bool {
	_, ok := s.packing.Fills[name]
	return ok
}

// lacksOptional reports whether a column is optional, and no document of a result has it.
func (s *Stream) lacksOptional(r *result, name string) bool {
	if k := slices.IndexFunc(r.columns, func(c batch.Column) bool { return c.Name == name }); k >= 0 {
		return s.isOptional(name) && len(r.columns[k].Data) == 0
	}
	// The reader also omits a column whose type differs between files. That must remain an error, or fill
	// values would silently replace real ones.
	isOmitted := s.Transform == nil && slices.ContainsFunc(s.Head().Columns(), func(c shards.Column) bool { return c.Name == name })
	return s.isOptional(name) && !isOmitted
}

// AddOptional adds a token column. Call it after Describe, and before any rows are read.
func (s *Stream) AddOptional(c shards.Column) {
	c.Field = keep.Ragged(c.Field)
	if c.Kind == "number" && c.Type < batch.Uint64 { // later documents may have wider integers
		c.Type = batch.Int64
	}
	s.columns = slices.Insert(s.columns, s.tokenColumns(), c)
	s.added++
	s.files.Need(c.Name) // otherwise fill values could replace the real values of a later file
}

// FindOptional transforms more rows until it sees the optional column name. Giving up is not an error.
func (s *Stream) FindOptional(ctx context.Context, name string) error {
	return s.searchUntil(ctx, func() bool { return slices.Contains(s.TokenColumns(), name) })
}

// learnOptional adds the optional columns that first appear in a result. It adds a column only if it seems
// to have one value for each token. Each document with values votes on that, by comparing the two lengths.
func (s *Stream) learnOptional(r *result) {
	tokens := slices.IndexFunc(r.columns, func(c batch.Column) bool { return c.Name == s.columns[0].Name })
	if tokens < 0 {
		return
	}
	for i, c := range s.describe(r) {
		isNumericArray := len(c.Shape) > 0 && keep.Check(c) == nil
		isNewOptional := s.isOptional(c.Name) && !slices.Contains(s.TokenColumns(), c.Name)
		if !isNumericArray || !isNewOptional {
			continue
		}
		votes := 0
		for row := range r.rows() {
			_, length := itemsOf(&r.columns[tokens], row)
			if _, n := itemsOf(&r.columns[i], row); n > 0 {
				votes += keep.LengthVote(n, length)
			}
		}
		winsTie := votes == 0 && slices.Contains(keep.TokenTypes, c.Name) // these are known to be per-token columns
		if votes > 0 || winsTie {
			s.AddOptional(c)
		}
	}
}
