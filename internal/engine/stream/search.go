package stream

import (
	"context"
	"io"

	"github.com/shardfeed/shardfeed/internal/engine/bookmark"
	"github.com/shardfeed/shardfeed/internal/storage"
)

// This file searches for the output columns of a stream, by running the user's transform on rows from the start of the
// files. The first row usually suffices. But a filter may drop many rows, and some columns appear only in some
// documents. The rows are loaded in small windows.

const (
	sampleFiles = 32 // the search first samples about this many files, since a filter may drop whole files

	smallCallRows = 16      // the number of rows in the first call of the transform; later calls grow
	largeOutput   = 1 << 24 // after this many bytes of output, calls shrink to smallCallRows again, to save memory

	// The search gives up after reading this much.
	maxSearchRows  = droppedRowsThreshold // a filter that drops this many rows probably drops all
	maxSearchBytes = 1 << 30
)

var searchWindow = storage.WindowLimit{Rows: 256, Bytes: 1 << 20}

// columnSearch discovers a stream's output columns by running the transform on rows from the start of its files until
// isDone returns true.
type columnSearch struct {
	stream     *Stream
	isDone     func() bool
	unshuffled *laneSet // settings for newWindow that keep the rows in their stored order

	rows        int   // the rows read so far
	inputBytes  int64 // the bytes read so far
	outputBytes int   // the bytes that the transform has returned so far
}

// newColumnSearch returns a search for the output columns of s. The caller must set isDone before running it.
func newColumnSearch(s *Stream) *columnSearch {
	return &columnSearch{stream: s, unshuffled: &laneSet{Order: Order{Sequential: true}}}
}

// run transforms the first rows of evenly spaced files. If that does not reveal the wanted columns, it scans all files
// in order, up to the search limits.
func (s *columnSearch) run(ctx context.Context) error {
	var names []string
	for _, f := range s.stream.Files() {
		names = append(names, f.Name)
	}
	stride := 1 + len(names)/sampleFiles
	for i := 0; i < len(names) && !s.isDone(); i += stride {
		const maxWindows = 1
		if err := s.searchFiles(ctx, names[i:i+1], maxWindows); err != nil {
			return err
		}
	}
	if s.isDone() {
		return nil
	}
	const maxWindows = maxSearchRows // no further limit, since a window has at least one row
	return s.searchFiles(ctx, names, maxWindows)
}

// reachedLimit reports whether the search has read its maximum number of rows or bytes.
func (s *columnSearch) reachedLimit() bool {
	return s.rows >= maxSearchRows || s.inputBytes >= maxSearchBytes
}

// searchFiles looks for output columns in the first rows of files, loading at most maxWindows blocks of rows.
func (s *columnSearch) searchFiles(ctx context.Context, files []string, maxWindows int) error {
	const firstRow, pass = 0, 0
	scanner := s.stream.files.Scan(ctx, files, firstRow, searchWindow)
	defer scanner.Close()
	for range maxWindows {
		if s.isDone() || s.reachedLimit() {
			break
		}
		loaded, err := scanner.Next()
		if err == io.EOF {
			return nil
		}
		if err != nil {
			return err
		}
		allRows := bookmark.RowPartition{} // the zero value selects every row
		if err := s.searchRows(ctx, newWindow(s.unshuffled, loaded, files, pass, allRows)); err != nil {
			return err
		}
	}
	return nil
}

// searchRows transforms the rows of w until the wanted columns are found, then closes w. The batch size doubles as it
// goes, so that a typical search is short and a selective filter needs few calls.
func (s *columnSearch) searchRows(ctx context.Context, w *shuffleWindow) error {
	defer w.Close()
	s.inputBytes += w.Size
	rest := w.shuffledRows // in stored order here, because of s.unshuffled
	for len(rest) > 0 && !s.isDone() {
		// Taking as many rows as were read so far gives calls of 16, 16, 32, 64 rows and so on.
		n := min(len(rest), max(smallCallRows, s.rows))
		if s.outputBytes > largeOutput {
			n = min(n, smallCallRows)
		}
		r, err := s.stream.transform(ctx, w, rest[:n], true)
		if err != nil {
			return err
		}
		if err := s.stream.inferColumnsFrom(r); err != nil {
			return err
		}
		s.outputBytes += r.bytes()
		s.rows += n
		rest = rest[n:]
	}
	return nil
}
