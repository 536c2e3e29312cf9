package view

import (
	"context"
	"strings"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/remote/redact"
	"github.com/shardfeed/shardfeed/internal/remote/scheme"
)

// This file determines where the samples of a batch come from: their source, file and row.
//
// Set.resolveSample maps a sample to a node of the tree and a row in it. For a plain row, that node has a table. For a
// packed row, it has a plan instead, which lists the row's documents in node.child.

// Sources returns, for each sample, the index of its source in the outermost mixture or concatenation. It
// returns nil if the set has neither.
func (r *Reader) Sources(ctx context.Context, samples []int) ([]int, error) {
	if !r.hasSources {
		return nil, nil
	}
	if err := r.rows.checkRange(samples); err != nil {
		return nil, err
	}
	sources := make([]int, len(samples))
	for k, sample := range samples {
		node, row := r.rows.resolveSample(sample)
		// If the sources were joined before packing, attribute the packed row to the source of its first document.
		if node.plan != nil && node.source == noSource {
			pieces, err := node.plan.Group(ctx, row)
			if err != nil {
				return nil, err
			}
			node, _ = node.child.resolveSample(pieces[0].Document)
		}
		sources[k] = node.source
	}
	return sources, nil
}

// File returns the name of the file that contains a sample. If there is no single file, it returns the name of the
// dataset.
func (r *Reader) File(sample int) string {
	if !r.rows.inRange(sample) {
		return ""
	}
	node, row := r.rows.resolveSample(sample)
	if !node.canLocateRows() {
		return node.name
	}
	return node.table.File(row)
}

// ValueFile returns the name of the media file, such as an image, that holds the value of the given column for sample.
// It returns "" if there is no such file.
func (r *Reader) ValueFile(column string, sample int) string {
	if !r.rows.inRange(sample) {
		return ""
	}
	node, row := r.rows.resolveSample(sample)
	if !node.canLocateRows() || node.hasStreams {
		return ""
	}
	return node.table.ValueFile(column, row)
}

// canLocateRows reports whether s can map a row to the file it came from. It is false for derived datasets and for user
// data passed directly to pipeline.New.
func (s *Set) canLocateRows() bool { return s.table != nil && s.table.passthrough == nil }

// Origins returns, for each sample, the source, file and row that it comes from: see batch.Batch.Origins. A
// packed row has one origin per document.
func (r *Reader) Origins(ctx context.Context, samples []int) (_ [][]batch.Origin, err error) {
	if err := r.rows.checkRange(samples); err != nil {
		return nil, err
	}
	origins := make([][]batch.Origin, len(samples))
	for k, sample := range samples {
		if origins[k], err = r.sampleOrigins(ctx, sample); err != nil {
			return nil, err
		}
	}
	return origins, nil
}

// sampleOrigins returns the source, file and row that sample was read from. A packed sample has one entry per document.
func (r *Reader) sampleOrigins(ctx context.Context, sample int) ([]batch.Origin, error) {
	node, row := r.rows.resolveSample(sample)
	if node.hasStreams {
		newOrigin := func(file string, fileRow int) batch.Origin { return r.newOrigin(node, file, fileRow) }
		return node.table.stream.Origins(ctx, row, newOrigin)
	}
	if node.plan == nil { // a plain row
		origin, err := r.locate(node, row)
		return []batch.Origin{origin}, err
	}
	// A packed row consists of pieces of documents, which are rows of node.child.
	pieces, err := node.plan.Group(ctx, row)
	if err != nil {
		return nil, err
	}
	origins := make([]batch.Origin, len(pieces))
	for i, p := range pieces {
		leaf, documentRow := node.child.resolveSample(p.Document)
		if origins[i], err = r.locate(leaf, documentRow); err != nil {
			return nil, err
		}
	}
	return origins, nil
}

// locate returns the file that contains the given row of source, along with the row's position in that file. source
// must be a single table that is not streamed.
func (r *Reader) locate(source *Set, row int) (batch.Origin, error) {
	if !source.canLocateRows() {
		return r.newOrigin(source, "", row), nil
	}
	file, fileRow, err := source.table.Locate(row)
	return r.newOrigin(source, file, fileRow), err
}

// newOrigin returns an Origin for the given file and row, labeled with the index and name of source.
func (r *Reader) newOrigin(source *Set, file string, row int) batch.Origin {
	// Without a mixture or concatenation, source.source is noSource (-1), which is reported as source 0.
	origin := batch.Origin{Source: max(0, source.source), File: r.loggablePath(file), Row: row}
	if names := r.set.sourceNames(); names != nil {
		origin.SourceName = names[origin.Source]
	}
	return origin
}

// sourceNames returns the names that the user gave to the sources of a mixed dataset, or nil if they are unnamed.
func (s *Set) sourceNames() []string {
	for s.children == nil && s.child != nil { // descend to the first set that has several children
		s = s.child
	}
	return s.names
}

// loggablePath returns a file name that is absolute and free of credentials, so that it can be logged.
func (r *Reader) loggablePath(file string) string {
	isURL := scheme.IsURL(file)
	switch {
	case isURL && strings.ContainsAny(file, "@?#"): // a user name, query or fragment may contain credentials
		return redact.Path(file)
	case file == "" || isURL:
		return file
	}
	return slashpath.Resolve(r.workDir, file)
}
