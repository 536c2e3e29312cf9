package scan

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/shards/internal/format"
)

// The files of a corpus often differ in a column that the program never looks at, and that must not
// end a long run. A column of the head is called odd in a file that lacks it, or has it with
// another type.
//
// With Options.Whole, a row can show that: it lacks the key, or its value has its own type. A batch
// has one type for each column, so without Options.Whole it is an error if the column can't be
// converted, or filled with nulls. A caller that can tell whether it needs a column calls
// OmitOddColumns. A window then omits the column, and has the error in Window.Omitted.

// mayDiffer reports whether files may have other columns than the head. A program that names its
// columns needs them all.
func (h *columns) mayDiffer() bool { return h.wanted == nil && !h.exact }

// OmitOddColumns lets the windows of later scans omit odd columns, unless they have whole rows.
func (s *Stream) OmitOddColumns() { s.columns.omits.Store(true) }

// Need makes later scans fail if they meet a column that the head lacks.
func (s *Stream) Need(column string) { s.columns.needed.Store(column, true) }

func (h *columns) omitsOdd() bool { return h.omits.Load() && !h.whole && h.mayDiffer() }

// tellsItsType reports whether the values of a column keep their meaning among values of other types.
func tellsItsType(c format.Column) bool { return c.Unit == 0 && len(c.Classes) == 0 }

// warnOfLack warns of the first file that lacks a column.
func (h *columns) warnOfLack(path, column string) {
	result := "the column is null in rows from such files"
	if h.whole {
		result = "rows from such files do not have that key"
	}
	h.lacking.Do(column, func() {
		h.warn(fmt.Sprintf("file %s is missing column %q, which is present in %s, so %s; "+
			"list the columns you need in Options.Columns, or make the column optional by specifying its type in Options.Types",
			path, column, h.first, result))
	})
}

// absences says, by column, which rows of a window come from a file without that column. A slice
// may be shorter than the window: the rows after it have the column.
type absences map[string][]bool

func (a absences) has(column string, row int) bool { return row < len(a[column]) && a[column][row] }

// noteAbsent records that the next rows of the window lack some columns.
func (b *builder) noteAbsent(columns []string, rows int) {
	for _, name := range columns {
		if b.absent == nil {
			b.absent = absences{}
		}
		b.absent[name] = format.AppendFlags(b.absent[name], b.rows, slices.Repeat([]bool{true}, rows), rows)
	}
}

// noteOdd makes the window omit a column that has a fault.
func (b *builder) noteOdd(c *format.Column) {
	if c.Fault == "" || b.odd[c.Name] != "" {
		return
	}
	if b.odd == nil {
		b.odd = map[string]string{}
	}
	b.odd[c.Name] = c.Fault
}

// omitOdd removes the odd columns from the runs and from their types. It also returns why.
func (b *builder) omitOdd(types []format.Column) (_ []format.Column, why error) {
	isOdd := func(c format.Column) bool { return b.odd[c.Name] != "" }
	for i := range b.runs {
		b.runs[i].columns = slices.DeleteFunc(b.runs[i].columns, isOdd)
	}
	for _, name := range slices.Sorted(maps.Keys(b.odd)) {
		why = errors.Join(why, fault.Optionf("%s", b.odd[name]))
	}
	return slices.DeleteFunc(types, isOdd), why
}

// readTyped reads a part. If its format guesses types and types isn't nil, it uses these. If a
// value then doesn't fit and its column may be odd, it reads the rest of the part without a type
// for that column. Every scan meets that value at the same row, so the windows stay the same.
func (s *Stream) readTyped(ctx context.Context, r *unitReader, p format.Part, types []format.Column) error {
	if p.Typed == nil || types == nil {
		return r.readPart(ctx, &p)
	}
	for first := r.row; ; r.row = first {
		typed := p.Typed(types)
		err := r.readPart(ctx, &typed)
		odd, ok := errors.AsType[*format.TypeError](err)
		if !ok || r.stopped != nil || !s.mayRetype(odd.Column) {
			return err
		}
		i := slices.IndexFunc(types, func(c format.Column) bool { return c.Name == odd.Column })
		if i < 0 {
			return err
		}
		if h := s.columns; h.whole {
			h.leftOut.Do(odd.Column, func() {
				h.warn(fmt.Sprintf("%s: a value in column %q does not match the type inferred from the first rows of "+
					"the stream, so the column is read as text (or TFRecord lists) for the rest of the file; "+
					"specify its type in Options.Types", r.path, odd.Column))
			})
		}
		types = slices.Delete(slices.Clone(types), i, i+1)
	}
}

// mayRetype reports whether a column may get another type in the rest of a file.
func (s *Stream) mayRetype(column string) bool {
	h := s.columns
	return h != nil && s.Index == nil && s.Declared[column] == "" && (h.whole && h.mayDiffer() || h.omitsOdd())
}
