package stream

import (
	"context"
	"fmt"
	"io"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/fault"
	"github.com/shardfeed/shardfeed/shards"
)

// The search for the first transformed row has these sizes.
const (
	firstRows   = 16      // the rows in the first call of the transform
	sampleFiles = 32      // about so many files are tried first, since a filter may drop whole files
	searchBytes = 1 << 30 // after these, or manyDropped rows, the search gives up
)

var searchWindow = shards.WindowLimit{Rows: 256, Bytes: 1 << 20}

// Describe finds the columns. For that, it transforms rows until one is left, so it fails if the
// transform drops everything. It does nothing if the columns are known.
func (s *Stream) Describe(ctx context.Context) error {
	if s.columns != nil {
		return nil
	}
	var names []string
	for _, f := range s.Files() {
		names = append(names, f.Name)
	}
	search := &search{Stream: s, order: &order{Order: Order{Sequential: true}}}
	for i := 0; i < len(names) && s.columns == nil; i += 1 + len(names)/sampleFiles {
		if err := search.in(ctx, names[i:i+1], 1); err != nil {
			return err
		}
	}
	if s.columns != nil {
		return nil
	}
	if err := search.in(ctx, names, manyDropped); err != nil || s.columns != nil {
		return err
	}
	if search.isOver() {
		return s.nothingLeft(fmt.Sprintf("the first %d rows", search.rows))
	}
	return s.nothingLeft("its files")
}

// search looks for the first rows that the transform leaves.
type search struct {
	*Stream
	order *order
	rows  int
	bytes int64
}

func (s *search) isOver() bool { return s.rows >= manyDropped || s.bytes >= searchBytes }

// in searches the first windows of some files.
func (s *search) in(ctx context.Context, files []string, windows int) error {
	scanner := s.files.Scan(ctx, files, 0, searchWindow)
	defer scanner.Close()
	for ; windows > 0 && s.columns == nil && !s.isOver(); windows-- {
		read, err := scanner.Next()
		if err == io.EOF {
			return nil
		}
		if err != nil {
			return err
		}
		if err := s.inWindow(ctx, newWindow(s.order, read, files, 0)); err != nil {
			return err
		}
	}
	return nil
}

func (s *search) inWindow(ctx context.Context, w *window) error {
	defer w.Close()
	s.bytes += w.Size
	for rest := w.rows; len(rest) > 0 && s.columns == nil; {
		n := min(len(rest), max(firstRows, s.rows))
		r, err := s.transform(ctx, w, rest[:n])
		if err != nil {
			return err
		}
		if err := s.learn(r); err != nil {
			return err
		}
		s.rows += n
		rest = rest[n:]
	}
	return nil
}

// learn sets the columns to those of a result, unless it is empty.
func (s *Stream) learn(r *result) error {
	if r.rows() == 0 {
		return nil
	}
	columns := s.describe(r)
	if s.packing == nil {
		s.columns = columns
		return nil
	}
	names, err := s.packing.Choose(columns, r.columns)
	if err != nil {
		return err
	}
	var kept []shards.Column
	for _, name := range names {
		i := slices.IndexFunc(columns, func(c shards.Column) bool { return c.Name == name })
		if len(kept) == 0 && len(r.columns[i].Data) == 0 {
			return nil // there is no token yet
		}
		c := columns[i]
		c.Shape = append([]int{-1}, c.Shape[1:]...)
		if s.Foreign && c.Type < batch.Uint64 { // each call chooses its own width
			c.Type = batch.Int64
		}
		kept = append(kept, c)
	}
	s.columns = kept
	return nil
}

// nothingLeft returns the error for a stream that gives no rows. rows names what was read.
func (s *Stream) nothingLeft(rows string) error {
	switch {
	case s.Transform == nil:
		return fault.Optionf("pipeline: %s has no tokens to pack in %s: check the column", s.name, rows)
	case s.packing != nil:
		return fault.Optionf("pipeline: %s: the transform %s leaves no tokens in %s: check its filter", s.name, s.Name, rows)
	}
	return fault.Optionf("pipeline: %s: the transform %s drops every row of %s: check its filter", s.name, s.Name, rows)
}
