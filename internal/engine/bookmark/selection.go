package bookmark

import (
	"slices"

	"github.com/shardfeed/shardfeed/internal/storage"
)

// Selection lists the input rows of one shuffle window whose output has not been fully delivered to training. It is
// part of a checkpoint. A window consists of consecutive rows of the files that are shuffled together.
//
// A row is identified by its position, which is its index in the window after shuffling. Rows are transformed
// in that order, so the undelivered positions tend to form ranges, which are compact to store.
type Selection struct {
	Spans []storage.Span // the window's rows in each file; File is an index in the list of files being read

	WholeRows IntSet         // the positions of the rows with no delivered output
	Partial   []PartialInput // the rows whose output was partly delivered
}

// Start returns the first input row of the selection's shuffle window.
func (s Selection) Start() FileRow { return FileRow{s.Spans[0].File, s.Spans[0].Row} }

// End returns the input row just past the selection's shuffle window.
func (s Selection) End() FileRow { return EndOf(s.Spans) }

// EndOf returns the input row just past the last of spans, which must not be empty.
func EndOf(spans []storage.Span) FileRow {
	last := spans[len(spans)-1]
	return FileRow{File: last.File, Row: last.Row + last.Rows}
}

// AppendSelection appends s to list unless s selects no rows, and returns the updated list. If the last element refers
// to the same shuffle window, s is merged into it in place.
func AppendSelection(list []Selection, s Selection) []Selection {
	if len(s.WholeRows) == 0 && len(s.Partial) == 0 {
		return list
	}
	if len(list) == 0 || list[len(list)-1].Start() != s.Start() {
		return append(list, s)
	}
	last := &list[len(list)-1]
	last.WholeRows = last.WholeRows.Union(s.WholeRows)
	last.Partial = slices.Concat(last.Partial, s.Partial)
	return list
}
