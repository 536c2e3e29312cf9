package stream

import (
	"context"
	"fmt"
	"io"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/pipeline/internal/bookmark"
	"github.com/shardfeed/shardfeed/pipeline/internal/keep"
	"github.com/shardfeed/shardfeed/shards"
)

// This file determines the output columns of a stream before training starts, by running the user's transform
// on sample rows. The rows are loaded in small chunks, called windows.

// A stream learns its columns from the first row that the transform returns. A filter may drop many rows
// before that one, so these constants limit the search.
const (
	firstRows   = 16      // the rows in the first call of the transform
	sampleFiles = 32      // the search first samples about this many files, since a filter may drop whole files
	searchBytes = 1 << 30 // the search gives up after reading this many bytes: see reachedLimit

	largeResults = 1 << 24 // once the results total this many bytes, each call gets only firstRows, to save memory
)

var searchWindow = shards.WindowLimit{Rows: 256, Bytes: 1 << 20}

// Describe determines the stream's columns, unless they are known. It transforms rows until the transform
// returns one, so it fails if the transform drops everything.
func (s *Stream) Describe(ctx context.Context) error {
	if s.columns != nil {
		return nil
	}
	search := newSearch(s)
	search.isDone = func() bool { return s.columns != nil }
	if err := search.run(ctx); err != nil { // sets s.columns if the transform returns a row
		return err
	}
	if search.isDone() {
		return nil
	}
	if search.reachedLimit() {
		return s.noRowsError(fmt.Sprintf("the first %d rows", search.rows))
	}
	return s.noRowsError("the input files")
}

// search transforms rows from the start of the files to learn the columns, until isDone returns true.
type search struct {
	*Stream
	order       *order
	isDone      func() bool
	rows        int   // the rows read so far
	bytes       int64 // the bytes read so far
	resultBytes int   // the bytes of the results
}

// newSearch returns a search that reads rows without shuffling them. The caller sets isDone.
func newSearch(s *Stream) *search {
	return &search{Stream: s, order: &order{Order: Order{Sequential: true}}}
}

// run tries the first window of evenly spaced files. If that isn't enough, it reads all files in order.
func (s *search) run(ctx context.Context) error {
	var names []string
	for _, f := range s.Files() {
		names = append(names, f.Name)
	}
	stride := 1 + len(names)/sampleFiles
	for i := 0; i < len(names) && !s.isDone(); i += stride {
		const maxWindows = 1
		if err := s.inFiles(ctx, names[i:i+1], maxWindows); err != nil {
			return err
		}
	}
	if s.isDone() {
		return nil
	}
	// The search gives up after manyDropped rows, so allowing that many windows imposes no further limit.
	const allWindows = manyDropped
	return s.inFiles(ctx, names, allWindows)
}

// reachedLimit reports whether the search must give up, having read a million rows (manyDropped) or searchBytes.
func (s *search) reachedLimit() bool { return s.rows >= manyDropped || s.bytes >= searchBytes }

// inFiles searches at most the given number of windows from the start of some files.
func (s *search) inFiles(ctx context.Context, files []string, windows int) error {
	scanner := s.files.Scan(ctx, files, 0, searchWindow)
	defer scanner.Close()
	for range windows {
		if s.isDone() || s.reachedLimit() {
			break
		}
		read, err := scanner.Next()
		if err == io.EOF {
			return nil
		}
		if err != nil {
			return err
		}
		allRows := bookmark.Share{}
		w := newWindow(s.order, read, files, 0, allRows)
		if err := s.inWindow(ctx, w); err != nil {
			return err
		}
	}
	return nil
}

// inWindow searches a window, and closes it. The calls of the transform double in size, so that the usual
// search is short, and a selective filter needs few calls.
func (s *search) inWindow(ctx context.Context, w *window) error {
	defer w.Close()
	s.bytes += w.Size
	for rest := w.rows; len(rest) > 0 && !s.isDone(); {
		// Taking as many rows as were read so far gives calls of 16, 16, 32, 64 rows and so on.
		n := min(len(rest), max(firstRows, s.rows))
		if s.resultBytes > largeResults {
			n = min(n, firstRows)
		}
		r, err := s.transform(ctx, w, rest[:n])
		if err != nil {
			return err
		}
		if err := s.learn(r); err != nil {
			return err
		}
		if s.packing != nil && s.columns != nil {
			s.learnOptional(r) // add the per-token columns that only some documents have
		}
		s.resultBytes += r.bytes()
		s.rows += n
		rest = rest[n:]
	}
	return nil
}

// learn sets the stream's columns from a result of the transform, unless the result is empty. Without packing,
// they are simply the result's columns.
//
// A packed stream gets the token columns that Packing.Choose selects, followed by the columns of Packing.Keep.
// They are chosen once, but every call records the result's column names and the types of its Packing.Keep columns.
func (s *Stream) learn(r *result) error {
	if r.rows() == 0 {
		return nil
	}
	columns := s.describeColumns(r)
	if s.packing == nil {
		s.columns = columns
		return nil
	}
	for _, c := range columns {
		s.seen[c.Name] = true
	}
	for _, name := range r.leftOut { // columns that the transform computed, but did not return
		s.seen[name] = true
	}
	// The call records the types of the Packing.Keep columns. Their values are not needed here.
	if _, err := s.keptColumns(r); err != nil {
		return err
	}
	if s.columns != nil {
		return nil
	}
	return s.choosePackedColumns(r, columns)
}

// choosePackedColumns sets the columns of a packed stream from a result and the description of its columns. It
// leaves them unset if the result contains no token, so that the search continues.
func (s *Stream) choosePackedColumns(r *result, columns []shards.Column) error {
	names, err := s.packing.Choose(columns, r.columns)
	if err != nil {
		return err
	}
	var packed []shards.Column
	for _, name := range names {
		i := slices.IndexFunc(columns, func(c shards.Column) bool { return c.Name == name })
		isFirstColumn := len(packed) == 0 // the first chosen column is the tokens
		if isFirstColumn && len(r.columns[i].Data) == 0 {
			return nil
		}
		c := columns[i]
		c.Shape = append([]int{-1}, c.Shape[1:]...) // documents vary in length
		// A transform in another process (Python) may return a different integer width from each call.
		fitsInInt64 := c.Type < batch.Uint64 // excludes Uint64 and the floats, which follow it
		if s.Foreign && fitsInInt64 {
			c.Type = batch.Int64
		}
		packed = append(packed, c)
	}
	for _, name := range s.packing.Keep {
		field, _ := s.kept.Of(name)
		packed = append(packed, shards.Column{Field: field, Kind: keep.Kind})
	}
	s.columns = packed
	return nil
}

// noRowsError returns the error for a stream that produces no rows. rows describes what was read, such as "the
// input files".
func (s *Stream) noRowsError(rows string) error {
	dropsLong := s.packing != nil && s.packing.Drop
	switch {
	case dropsLong && s.columns != nil:
		return fault.Optionf("pipeline: stream %s has nothing to pack: every document in %s is empty or longer than %d tokens; "+
			"increase the packed length, or unset Packing.TooLong to keep long documents", s.name, rows, s.packing.Length)
	case s.Transform == nil:
		return fault.Optionf("pipeline: stream %s has no tokens to pack in %s; check that the token column is not empty",
			s.name, rows)
	case s.packing != nil:
		return fault.Optionf("pipeline: %s: transform %s returned no tokens for %s; "+
			"check whether the transform filters out every row", s.name, s.Name, rows)
	}
	return fault.Optionf("pipeline: %s: transform %s dropped every row of %s; check its filter condition", s.name, s.Name, rows)
}
