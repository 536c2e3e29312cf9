package stream

import (
	"context"
	"maps"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/pipeline/internal/keep"
	"github.com/shardfeed/shardfeed/shards"
)

// This file handles optional columns: the token columns in Packing.Fills, which a document may lack. Such
// a document has an empty list in the column, and the stream's caller fills it in.
//
// If some of the first documents lack the column, AddOptional adds it after the other token columns.
// Earlier releases left such a column out. To keep their saved positions valid, it counts neither for the
// hashes of bookmarks nor for the size of a section.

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
	// A window also omits a stored column if a file has another type in it. That must be an error, or fill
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
	for i, c := range s.describe(r) {
		if tokens < 0 || len(c.Shape) == 0 || keep.Check(c) != nil || !s.isOptional(c.Name) || slices.Contains(s.TokenColumns(), c.Name) {
			continue
		}
		votes := 0
		for row := range r.rows() {
			_, length := itemsOf(&r.columns[tokens], row)
			if _, n := itemsOf(&r.columns[i], row); n > 0 {
				votes += keep.LengthVote(n, length)
			}
		}
		if votes > 0 || votes == 0 && slices.Contains(keep.TokenTypes, c.Name) {
			s.AddOptional(c)
		}
	}
}
