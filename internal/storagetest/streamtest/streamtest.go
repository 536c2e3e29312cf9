// Package streamtest provides test helpers that check that a storage.Stream returns the same rows as a shards.Table,
// and that it can be resumed.
package streamtest

import (
	"context"
	"fmt"
	"io"
	"reflect"
	"slices"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage"
)

// Window is a snapshot of a storage.Window, for comparison in tests.
type Window struct {
	Rows    []string // rows as formatted by the Rows function
	Files   []string // source files of the first and last rows
	Columns []storage.Column
	Size    int64
	Spans   []storage.Span // Span.File indexes the full file list, even in a resumed scan
	Gaps    bool
}

// Names returns the file names of stream s.
func Names(s *storage.Stream) (names []string) {
	for _, f := range s.Files() {
		names = append(names, f.Name)
	}
	return names
}

// Scan reads the named files, starting at the first row of the span from, and returns their windows. On an error, it
// also returns the windows read so far.
func Scan(ctx context.Context, s *storage.Stream, names []string, from storage.Span, limit storage.WindowLimit) (all []Window, err error) {
	scanner := s.Scan(ctx, names[from.File:], from.Row, limit)
	defer scanner.Close()
	for {
		w, err := scanner.Next()
		if err == io.EOF {
			return all, nil
		} else if err != nil {
			return all, err
		}
		copied := Window{Files: []string{w.File(0), w.File(w.Len() - 1)}, Columns: w.Columns(), Size: w.Size, Spans: w.Spans, Gaps: w.Gaps}
		copied.Rows, err = Rows(ctx, w.Table)
		w.Close()
		if err != nil {
			return all, err
		}
		for i := range copied.Spans {
			copied.Spans[i].File += from.File
		}
		all = append(all, copied)
	}
}

// Join concatenates the rows of all windows.
func Join(windows []Window) (rows []string) {
	for _, w := range windows {
		rows = append(rows, w.Rows...)
	}
	return rows
}

// Rows formats each row of table as a string that includes the name, value, type and null flag of every column.
func Rows(ctx context.Context, table *storage.Table) ([]string, error) {
	rows := make([]string, table.Len())
	step := batch.Step{Samples: make([]int, len(rows))}
	for i := range rows {
		step.Samples[i] = i
	}
	b, err := table.Read(ctx, step)
	if err != nil {
		return nil, err
	}
	defer b.Release()
	for _, column := range table.Columns() {
		c := b.Column(column.Name)
		for i := range rows {
			rows[i] += column.Name + "=" + string(c.Row(i).Data) + fmt.Sprint(" ", c.Type, b.Null(column.Name, i), "; ")
		}
	}
	return rows, nil
}

// Compare checks that streaming path returns the same rows as shards.Open, using windows of windowRows rows. It also
// checks that the stream can be resumed at every window.
func Compare(t *testing.T, path string, opts storage.Options, windowRows int) {
	t.Helper()
	table, err := storage.Open(path, opts)
	if err != nil {
		t.Fatal(err)
	}
	defer table.Close()
	want, err := Rows(t.Context(), table)
	if err != nil {
		t.Fatal(err)
	}
	s, err := storage.OpenStream(path, opts)
	if err != nil {
		t.Fatalf("Whole %v: %v", opts.Whole, err)
	}
	defer s.Close()
	windows := Resume(t, s, storage.WindowLimit{Rows: windowRows})
	if err := CheckEqual(Join(windows), want); err != nil {
		t.Fatalf("Whole %v: %v", opts.Whole, err)
	}
	if got := s.Head().Paths(); !reflect.DeepEqual(got, table.Paths()) {
		t.Errorf("Head().Paths() = %v, want %v", got, table.Paths())
	}
	first := 0
	for _, w := range windows {
		if !opts.Whole && fmt.Sprint(w.Columns) != fmt.Sprint(table.Columns()) {
			t.Errorf("the window at row %d has the columns %v, want %v", first, w.Columns, table.Columns())
		}
		first += len(w.Rows)
	}
}

// CheckEqual returns an error that describes the first difference between got and want, or nil if they are equal.
func CheckEqual(got, want []string) error {
	for i := range min(len(got), len(want)) {
		if got[i] != want[i] {
			return fmt.Errorf("row %d is %.400q, want %.400q", i, got[i], want[i])
		}
	}
	if len(got) != len(want) {
		return fmt.Errorf("got %d rows, want %d", len(got), len(want))
	}
	return nil
}

// Resume reads and returns all windows of s. It checks that their spans are contiguous, and that resuming at any
// window reproduces the remaining windows.
func Resume(t *testing.T, s *storage.Stream, limit storage.WindowLimit) []Window {
	t.Helper()
	names := Names(s)
	all, err := Scan(t.Context(), s, names, storage.Span{}, limit)
	if err != nil {
		t.Fatal(err)
	}
	var next storage.Span
	for i, w := range all {
		rows := 0
		for _, span := range w.Spans {
			if span.File > next.File {
				next = storage.Span{File: span.File}
			}
			if span.File != next.File || span.Row != next.Row || span.Rows <= 0 {
				t.Fatalf("window %d has span %+v, want a non-empty span starting at %+v", i, span, next)
			}
			next.Row += span.Rows
			rows += span.Rows
		}
		full := rows == limit.Rows || limit.Bytes > 0 && w.Size >= limit.Bytes
		tooSmall := !full && i < len(all)-1
		tooLarge := limit.Rows > 0 && rows > limit.Rows
		if rows != len(w.Rows) || tooSmall || tooLarge {
			t.Fatalf("window %d has an unexpected size: %d rows, %d bytes, %d rows in its spans (limit %+v)",
				i, len(w.Rows), w.Size, rows, limit)
		}
		if i == 0 {
			continue
		}
		rest, err := Scan(t.Context(), s, names, w.Spans[0], limit)
		if err != nil || len(rest) == 0 {
			t.Fatalf("failed to resume from window %d: got %d windows, error %v", i, len(rest), err)
		}
		rest[0].Gaps = w.Gaps // the gap may precede the row at which the scan resumed
		if !slices.EqualFunc(rest, all[i:], func(a, b Window) bool { return reflect.DeepEqual(a, b) }) {
			t.Fatalf("resuming from window %d at %+v returned different windows: %v",
				i, w.Spans[0], CheckEqual(Join(rest), Join(all[i:])))
		}
	}
	return all
}
