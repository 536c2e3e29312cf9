package view

import (
	"context"
	"path/filepath"
	"strings"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/remote/redact"
)

// Origins returns, for each sample, the source, file and row that it comes from: see batch.Batch.Origins. A
// packed row has one origin per document.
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
		newOrigin := func(file string, fileRow int) batch.Origin { return r.originAt(leaf, file, fileRow) }
		return leaf.table.stream.Origins(ctx, row, newOrigin)
	}
	if leaf.plan == nil { // a plain row
		origin, err := r.locate(leaf, row)
		return []batch.Origin{origin}, err
	}
	// A packed row consists of pieces of documents, which are rows of leaf.child.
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

// locate returns the origin of a row of leaf, which must have a table that is not a stream.
func (r *Reader) locate(leaf *Set, row int) (batch.Origin, error) {
	if leaf.table.own != nil { // custom data has no files
		return r.originAt(leaf, "", row), nil
	}
	file, fileRow, err := leaf.table.Locate(row)
	return r.originAt(leaf, file, fileRow), err
}

// originAt builds the origin for a row of one of leaf's files.
func (r *Reader) originAt(leaf *Set, file string, row int) batch.Origin {
	// Without a mixture or concatenation, leaf.source is -1, which is reported as source 0.
	origin := batch.Origin{Source: max(0, leaf.source), File: r.publicName(file), Row: row}
	if names := r.set.sourceNames(); names != nil {
		origin.SourceName = names[origin.Source]
	}
	return origin
}

// sourceNames returns the source names of the outermost mixture, or nil if it has none.
func (s *Set) sourceNames() []string {
	for s.children == nil && s.child != nil {
		s = s.child
	}
	return s.names
}

// publicName returns a file name that is absolute and free of credentials, so that it can be logged.
func (r *Reader) publicName(file string) string {
	switch {
	case strings.Contains(file, "://") && strings.ContainsAny(file, "@?#"):
		return redact.Path(file)
	case file == "" || strings.Contains(file, "://") || filepath.IsAbs(file):
		return file
	}
	return r.dir + string(filepath.Separator) + file // filepath.Join would clean "symlink/..", changing its meaning
}
