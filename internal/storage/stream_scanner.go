package storage

import (
	"context"

	"github.com/shardfeed/shardfeed/internal/storage/scan"
)

// WindowLimit limits the size of a window, which ends at the first row that reaches a limit. 0 is no limit.
type WindowLimit struct {
	Rows int
	// Bytes counts the values of the columns that are read, before Options.MaxLength.
	Bytes int64
}

// Scan returns a Scanner that reads the given files in order, skipping the first skip rows of files[0].
// The Scanner stops when ctx is canceled. The caller must close it.
//
// The windows depend only on the arguments, so a scan that starts at the first Span of a window reproduces that
// window and all later ones. Skipped rows are still decoded, unless the file records the row counts of its parts,
// as Parquet does.
func (s *Stream) Scan(ctx context.Context, files []string, skip int, limit WindowLimit) *Scanner {
	return &Scanner{s, s.inner.Scan(ctx, files, skip, scan.Limit(limit))}
}

// Scanner reads files as a series of windows, which are in-memory tables of consecutive rows. Between calls to Next,
// it uses a few MiB and keeps no connection open, so a process can have hundreds of scanners.
type Scanner struct {
	stream *Stream
	inner  *scan.Scanner
}

// EndAtMultiples extends each window that has reached the byte limit until its row count is a multiple of n.
// Call it before Next.
func (s *Scanner) EndAtMultiples(n int) { s.inner.Multiple = max(1, n) }

// Next returns the next window, which has at least one row. After the last one, it returns io.EOF.
// After an error, it returns that error again.
func (s *Scanner) Next() (*Window, error) { return s.stream.next(s) }

func (s *Scanner) next() (*Window, error) {
	w, err := s.inner.Next()
	if err != nil {
		return nil, err
	}
	window := &Window{Table: s.stream.newWindowTable(w), Size: w.Size, Gaps: w.Gaps, Omitted: w.Omitted, Late: w.Late}
	for _, span := range w.Spans {
		window.Spans = append(window.Spans, Span(span))
	}
	return window, nil
}

// Gaps is like Window.Gaps for the files after the last window. Call it after Next has returned io.EOF.
func (s *Scanner) Gaps() bool { return s.inner.Gaps() }

// Close closes the current file and interrupts a running call to Next. It is safe to call Close more than once.
func (s *Scanner) Close() { s.inner.Close() }

// Window is an in-memory table of consecutive rows of a stream. It has the same columns as the head and, unless
// Options.Whole is set, the same types. It remains valid after its Scanner is closed. The caller must close it.
type Window struct {
	*Table
	// Size is the number of bytes that WindowLimit counts.
	Size int64
	// Spans lists the ranges that the rows were read from, in order.
	Spans []Span
	// Gaps reports whether a missing file, or the remainder of a corrupt one, was skipped since the previous window.
	Gaps bool
	// Omitted is non-nil if [Stream.OmitOddColumns] dropped a column from this window. A program that requires
	// the column should report this error.
	Omitted error
	// Late maps a row to its values in the columns that the head lacks. See [Stream.KeepLateColumns].
	Late map[int][]LateValue
}

// LateValue is one row's value in a column that is missing from the head of a stream.
type LateValue = scan.LateValue

// Span is a range of consecutive rows in one file.
type Span struct {
	File int // the index into the files passed to Scan
	// Row is the first row, and Rows is the row count. As in Scan's skip argument, skipped bad rows are not counted.
	Row, Rows int
}
