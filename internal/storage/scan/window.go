package scan

import (
	"errors"
	"slices"
	"sync"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/storage/cache/decode"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
	"github.com/shardfeed/shardfeed/internal/storage/mapped"
)

// Window is an in-memory table of consecutive rows from a stream. It implements mapped.Reader.
type Window struct {
	*mapped.Table
	Size    int64 // size in bytes, as counted toward Limit.Bytes
	Spans   []Span
	Gaps    bool  // whether a missing or corrupt file was skipped since the previous window
	Omitted error // explains why columns were omitted from this window; nil if none were
	Late    LateValues

	origins []origin // source files of each span
}

// Span is a range of consecutive rows within one Unit.
type Span struct {
	File      int // index of the unit in the list passed to Stream.Scan
	Row, Rows int
}

// origin identifies the source files of the rows in a Span.
type origin struct {
	path   string
	fileOf func(row int) (string, int) // maps a row number in the unit to its file; nil if all rows come from path
}

// File implements mapped.Reader.
func (w *Window) File(row int) string {
	name, _ := w.locate(row)
	return name
}

// locate maps a row of the window to its source file and its row number within its Unit.
func (w *Window) locate(row int) (string, int) {
	for i, s := range w.Spans {
		if row < 0 || row >= s.Rows {
			row -= s.Rows
			continue
		}
		name := w.origins[i].path
		if fileOf := w.origins[i].fileOf; fileOf != nil {
			name, _ = fileOf(s.Row + row)
		}
		return name, s.Row + row
	}
	return "", 0
}

// builder accumulates rows until they are turned into a Window.
type builder struct {
	runs       []run
	rows       int
	size       int64
	spans      []Span
	origins    []origin
	mismatched map[string]string // error message for each column to omit from the window
	absent     absenceMasks
	late       LateValues
}

// run holds consecutive rows of a window that have the same column types. Each run becomes one Arrow record batch.
type run struct {
	columns []format.Column
	size    int64
}

// maxRunBytes limits the size of a record batch in a window, so that its offsets fit in an int32.
const maxRunBytes = 256 << 20

// builderPool lets all scanners share the buffers used to build windows. A paused Scanner holds no builder.
var builderPool = sync.Pool{New: func() any { return new(builder) }}

func newBuilder() *builder {
	b := builderPool.Get().(*builder)
	*b = builder{runs: b.runs[:0]}
	return b
}

// free returns b to the pool. It does nothing if b is nil.
func (b *builder) free() {
	if b == nil {
		return
	}
	// keep only one run's buffers, which is all that most windows need
	b.runs = slices.Delete(b.runs, min(1, len(b.runs)), len(b.runs))
	b.origins, b.late = nil, nil
	builderPool.Put(b)
}

// add appends a copy of rows, which occupy size bytes, to the window. The rows were taken from block src, starting at
// src.start. unit is the value to record in Span.File.
func (b *builder) add(rows []format.Column, size int64, unit int, src block) {
	last := len(b.runs) - 1
	if last < 0 || b.runs[last].size+size > maxRunBytes || !decode.SameTypes(b.runs[last].columns, rows) {
		b.beginRun(rows)
	}
	r := &b.runs[len(b.runs)-1]
	for i := range rows {
		format.AppendRows(&r.columns[i], &rows[i])
		b.markIfMismatched(&rows[i])
	}
	r.size += size
	b.size += size
	b.markAbsent(src.missingColumns, rows[0].Rows)
	b.addLateValues(src, rows[0].Rows)
	b.rows += rows[0].Rows
	if n := len(b.spans); n == 0 || b.spans[n-1].File != unit {
		b.spans = append(b.spans, Span{File: unit, Row: src.row + src.start})
		b.origins = append(b.origins, origin{path: src.path})
		if src.isFolder {
			b.origins[n].fileOf = src.part.FileOf
		}
	}
	b.spans[len(b.spans)-1].Rows += rows[0].Rows
}

// beginRun starts an empty record batch with the given column types, reusing buffers from an earlier window if
// possible.
func (b *builder) beginRun(types []format.Column) {
	b.runs = slices.Grow(b.runs, 1)[:len(b.runs)+1]
	r := &b.runs[len(b.runs)-1]
	old := r.columns
	*r = run{columns: make([]format.Column, len(types))}
	for i, t := range types {
		c := t.Empty()
		var offsets []int32
		if i < len(old) {
			c.Data, offsets = old[i].Data[:0], old[i].Offsets[:0]
		}
		if c.Ragged() {
			c.Offsets = append(offsets, 0)
		}
		r.columns[i] = c
	}
}

// finish builds a Window from the accumulated rows.
func (b *builder) finish(s *Stream) (*Window, error) {
	w := &Window{Size: b.size, Spans: b.spans, Late: b.late, origins: b.origins}
	types, omitted := b.dropMismatched(s.schema.unifyTypes(b.runs))
	if len(types) == 0 {
		return nil, omitted
	}
	w.Omitted = omitted
	records := mapped.Records{Name: w.origins[0].path, Options: decode.FileOptions(types), Prepare: s.schema.attachColumnNames}
	if len(w.origins) > 1 {
		records.Name = format.SummarizeNames(records.Name, len(w.origins))
	}
	for _, r := range b.runs {
		record := ipcfile.Record{Columns: make([]batch.Column, len(types)), Null: make([]ipcfile.Null, len(types))}
		for i, c := range r.columns {
			record.Columns[i] = c.Column
			record.Null[i] = ipcfile.Null{Rows: c.Null, Values: c.NullValues}
		}
		records.Records = append(records.Records, record)
	}
	var err error
	if w.Table, err = mapped.OpenRecords(records, s.schema.readOptions); err != nil {
		return nil, w.annotateError(err)
	}
	if b.absent != nil {
		w.Absent = b.absent.isAbsent
	}
	return w, nil
}

// annotateError adds the source file and row, and advice about null values, to an error from opening the window's
// table.
func (w *Window) annotateError(err error) error {
	fileErr, ok := errors.AsType[*ipcfile.Error](err)
	if !ok {
		return err
	}
	fileErr.Batch = -1
	null, isNull := errors.AsType[*ipcfile.NullError](fileErr.Err)
	if isNull && null.Row >= 0 {
		fileErr.File, null.Row = w.locate(null.Row)
	}
	if floatErr, ok := errors.AsType[*mapped.NeedsFloat](err); ok {
		return fault.Optionf("%w; the inferred types of columns %q cannot represent the fill value for nulls; "+
			"set their type to float64 in Options.Types", err, floatErr.Columns)
	}
	if isNull {
		return fault.Optionf("%w; if you do not need the column with nulls, list only the other columns in Options.Columns", err)
	}
	return err
}
