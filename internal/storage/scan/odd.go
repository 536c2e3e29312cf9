package scan

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/storage/format"
)

// The files of a corpus often differ in a column that the program never uses, and that must not abort a long run. A
// column of the schema is called mismatched, or odd, in a file that lacks it or stores it with a different type.
//
// With Options.Whole, rows can represent a mismatch: they lack the key, or have a value of a different type. A batch
// has one type per column, so without Options.Whole it is an error if the column cannot be converted or filled with
// nulls. A caller that can detect whether it needs a column calls OmitOddColumns. Windows then omit the column, and
// report the error in Window.Omitted.

// filesMayDiffer reports whether later files may have different columns than the first. That is not allowed with
// Config.Exact, or if the user selected columns explicitly and therefore needs all of them.
func (h *streamSchema) filesMayDiffer() bool { return h.wanted == nil && !h.exact }

// OmitOddColumns makes later scans omit a column from a window, instead of failing, if a file lacks the column or has
// an incompatible type for it. It has no effect with Options.Whole.
func (s *Stream) OmitOddColumns() { s.schema.omitMismatched.Store(true) }

// RequireColumn makes later scans fail if they encounter the named column and it is not in the inferred schema. By
// default, the column might be ignored with a warning. With unlessZero, that remains so while all its numbers are 0.
func (s *Stream) RequireColumn(column string, unlessZero bool) {
	s.schema.needed.Store(column, unlessZero)
}

func (h *streamSchema) shouldOmitMismatched() bool {
	return h.omitMismatched.Load() && !h.whole && h.filesMayDiffer()
}

// isSelfDescribing reports whether the values of c can be interpreted without column metadata, namely a time unit or
// class names.
func isSelfDescribing(c format.Column) bool { return c.Unit == 0 && len(c.Classes) == 0 }

// warnMissingColumn warns that the file at path lacks column. It warns only once per column.
func (h *streamSchema) warnMissingColumn(path, column string) {
	result := "the column is null in rows from such files"
	if h.whole {
		result = "rows from such files do not have that key"
	}
	h.missingWarnings.Do(column, func() {
		h.warn(fmt.Sprintf("file %s is missing column %q, which is present in %s, so %s; "+
			"list the columns you need in Options.Columns, or make the column optional by specifying its type in Options.Types",
			path, column, h.firstFile, result))
	})
}

// absenceMasks maps a column name to a mask of the rows whose source file lacks that column. Rows beyond the end of a
// mask do have the column.
type absenceMasks map[string][]bool

func (a absenceMasks) isAbsent(column string, row int) bool {
	return row < len(a[column]) && a[column][row]
}

// markAbsent records that the given columns are missing from the next numRows rows of the window.
func (b *builder) markAbsent(columns []string, numRows int) {
	for _, name := range columns {
		if b.absent == nil {
			b.absent = absenceMasks{}
		}
		b.absent[name] = format.AppendFlags(b.absent[name], b.rows, slices.Repeat([]bool{true}, numRows), numRows)
	}
}

// markIfMismatched marks column c to be omitted from the window if c.Fault reports an error.
func (b *builder) markIfMismatched(c *format.Column) {
	if c.Fault == "" || b.mismatched[c.Name] != "" {
		return
	}
	if b.mismatched == nil {
		b.mismatched = map[string]string{}
	}
	b.mismatched[c.Name] = c.Fault
}

// dropMismatched removes the columns marked by markIfMismatched from the buffered rows and from types. It returns the
// remaining types, and an error that explains each removal.
func (b *builder) dropMismatched(types []format.Column) (_ []format.Column, reason error) {
	isMismatched := func(c format.Column) bool { return b.mismatched[c.Name] != "" }
	for i := range b.runs {
		b.runs[i].columns = slices.DeleteFunc(b.runs[i].columns, isMismatched)
	}
	for _, name := range slices.Sorted(maps.Keys(b.mismatched)) {
		reason = errors.Join(reason, fault.Optionf("%s", b.mismatched[name]))
	}
	return slices.DeleteFunc(types, isMismatched), reason
}

// readWithTypes reads part p. If the format infers its types, as CSV does, and types is not nil, those types are used
// instead. When a value does not fit and mayRetype allows it, the rest of the part is read without a fixed type for
// that column. Every scan switches at the same row, so the windows are reproducible.
func (s *Stream) readWithTypes(ctx context.Context, r *unitReader, p format.Part, types []format.Column) error {
	if p.Typed == nil || types == nil {
		return r.readPart(ctx, s.notes, &p)
	}
	for first := r.row; ; r.row = first {
		typed := p.Typed(types)
		err := r.readPart(ctx, s.notes, &typed)
		typeErr, ok := errors.AsType[*format.TypeError](err)
		if !ok || r.visitErr != nil {
			return err
		}
		i := slices.IndexFunc(types, func(c format.Column) bool { return c.Name == typeErr.Column })
		if i < 0 || !s.mayRetype(types[i], typeErr) {
			return err
		}
		if h := s.schema; h.whole {
			h.ignoredWarnings.Do(typeErr.Column, func() {
				h.warn(fmt.Sprintf("%s: a value in column %q does not match the type inferred from the first rows of "+
					"the stream, so the column is read as text (or TFRecord lists) for the rest of the file; "+
					"specify its type in Options.Types", r.path, typeErr.Column))
			})
		}
		types = slices.Delete(slices.Clone(types), i, i+1)
	}
}

// mayRetype reports whether column c may change its type in the middle of a file, after the error cause.
func (s *Stream) mayRetype(c format.Column, cause error) bool {
	h := s.schema
	if h == nil || s.Index != nil || s.Declared[c.Name] != "" {
		return false
	}
	if !h.whole {
		return h.shouldOmitMismatched()
	}
	// In a CSV file, the same cell would be a number in earlier rows and text in later ones. The error asks for the type.
	changesValues := c.Kind != "" && fault.KindOf(cause) == fault.BadOption
	return h.filesMayDiffer() && !changesValues
}
