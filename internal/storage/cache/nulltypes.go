package cache

import (
	"context"
	"errors"
	"slices"

	"github.com/shardfeed/shardfeed/internal/storage/cache/decode"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// A writer has to invent a type for a column that is empty in a whole file: pandas chooses float64, and Polars or
// DuckDB may choose text. Such a type says nothing about the data, so it must not conflict with that of the other files.

// ignoreTypesOfNulls merges the types of each unreadable column in s.types again, without those that only nulls have.
// It reads the parts of each type up to the first value, so it reads little more than the parts without values.
func (s *scan) ignoreTypesOfNulls(ctx context.Context) error {
	for i, c := range s.types {
		if c.Fault == "" || !s.wanted.Has(c.Name) {
			continue
		}
		groups := s.groupByType(c.Name)
		if len(groups) < 2 {
			continue
		}
		var merged []format.Column
		for _, g := range groups {
			isEmpty, err := hasOnlyNulls(ctx, g.parts, c.Name)
			if err != nil {
				return err
			}
			if !isEmpty {
				merged = decode.Merge(merged, []format.Column{g.column}, format.Merge, g.parts[0].Name)
			}
		}
		if merged == nil {
			merged = []format.Column{format.Nulls(c.Name, 0)}
		}
		s.types[i] = merged[0]
		s.types[i].Keys = c.Keys
	}
	return nil
}

// typeGroup holds the parts in which a column has the same type.
type typeGroup struct {
	column format.Column // the merged type
	parts  []*format.Part
}

// groupByType groups the parts that have the named column by its type, in the order of their first parts.
func (s *scan) groupByType(name string) (groups []typeGroup) {
	for i := range s.parts {
		p := &s.parts[i].Part
		k := slices.IndexFunc(p.Columns, func(c format.Column) bool { return c.Name == name })
		if k < 0 {
			continue
		}
		c := p.Columns[k : k+1]
		at := slices.IndexFunc(groups, func(g typeGroup) bool {
			return decode.SameType(&g.column, &c[0]) && slices.Equal(g.column.Classes, c[0].Classes)
		})
		if at < 0 {
			groups = append(groups, typeGroup{c[0].Empty(), []*format.Part{p}})
			continue
		}
		g := &groups[at]
		g.column = decode.Merge([]format.Column{g.column}, c, format.Merge, p.Name)[0]
		g.parts = append(g.parts, p)
	}
	return groups
}

var errFoundValue = errors.New("reading stopped early because the column has a value")

// hasOnlyNulls reports whether the named column is null in all rows of parts.
func hasOnlyNulls(ctx context.Context, parts []*format.Part, name string) (bool, error) {
	ctx, notes := source.WithScanning(ctx), note.Discard // decoding reports the warnings later
	hasValue := false
	for _, p := range parts {
		err := p.Read(ctx, notes, func(columns []format.Column) error {
			if hasValue = slices.ContainsFunc(columns, func(c format.Column) bool { return c.Name == name && !c.IsAllNull() }); hasValue {
				return errFoundValue
			}
			return nil
		})
		if hasValue {
			return false, nil
		} else if err != nil {
			return false, err
		}
	}
	return true, nil
}
