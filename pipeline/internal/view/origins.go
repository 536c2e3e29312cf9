package view

import (
	"context"
	"path/filepath"
	"strings"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/remote/redact"
)

// Origins returns batch.Batch.Origins for some rows of batches.
func (r *Reader) Origins(ctx context.Context, samples []int) (_ [][]batch.Origin, err error) {
	if err := r.rows.check(samples); err != nil {
		return nil, err
	}
	origins := make([][]batch.Origin, len(samples))
	for k, sample := range samples {
		if origins[k], err = r.originsOf(ctx, sample); err != nil {
			return nil, err
		}
	}
	return origins, nil
}

// originsOf returns the origins of the documents in one row.
func (r *Reader) originsOf(ctx context.Context, sample int) ([]batch.Origin, error) {
	leaf, row := r.rows.find(sample)
	if leaf.streams {
		return leaf.table.stream.Origins(ctx, row, func(file string, row int) batch.Origin { return r.originAt(leaf, file, row) })
	}
	if leaf.plan == nil {
		origin, err := r.locate(leaf, row)
		return []batch.Origin{origin}, err
	}
	pieces, err := leaf.plan.Group(ctx, row)
	if err != nil {
		return nil, err
	}
	origins := make([]batch.Origin, len(pieces))
	for i, p := range pieces {
		if origins[i], err = r.locate(leaf.child.find(p.Document)); err != nil {
			return nil, err
		}
	}
	return origins, nil
}

// locate returns the origin of a row in a set with a table of counted rows.
func (r *Reader) locate(leaf *Set, row int) (batch.Origin, error) {
	if leaf.table.own != nil {
		return r.originAt(leaf, "", row), nil
	}
	file, row, err := leaf.table.Locate(row)
	return r.originAt(leaf, file, row), err
}

// originAt returns the origin of a row in a file of a set with a table.
func (r *Reader) originAt(leaf *Set, file string, row int) batch.Origin {
	origin := batch.Origin{Source: max(0, leaf.source), File: r.publicName(file), Row: row}
	if names := r.set.sourceNames(); names != nil {
		origin.SourceName = names[origin.Source]
	}
	return origin
}

// sourceNames returns the names of the children that markSources has numbered, or nil.
func (s *Set) sourceNames() []string {
	for s.children == nil && s.child != nil {
		s = s.child
	}
	return s.names
}

// publicName returns a name that holds in any working directory, and that may be logged.
func (r *Reader) publicName(file string) string {
	switch {
	case strings.Contains(file, "://") && strings.ContainsAny(file, "@?#"):
		return redact.Path(file)
	case file == "" || strings.Contains(file, "://") || filepath.IsAbs(file):
		return file
	}
	return r.dir + string(filepath.Separator) + file // Join would be wrong for link/..
}
