package scan

import (
	"errors"
	"slices"
	"sync"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/shards/internal/decode"
	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/ipcfile"
	"github.com/shardfeed/shardfeed/shards/internal/mapped"
)

// Window is some rows of a stream, in memory. It is a mapped.Reader.
type Window struct {
	*mapped.Table
	Size    int64 // the bytes that Limit counts
	Spans   []Span
	Gaps    bool  // whether rows were lost since the window before
	Omitted error // why it lacks columns of the head, or nil

	origins []origin // for each span
}

// Span is a run of rows of one unit.
type Span struct {
	File      int // the index of the unit among those of the Scanner
	Row, Rows int
}

// origin names the files of a Span.
type origin struct {
	path   string
	fileOf func(row int) (string, int) // by the row of the unit; nil if path has all
}

// File implements mapped.Reader.
func (w *Window) File(row int) string {
	name, _ := w.locate(row)
	return name
}

// locate returns the file that has a row, and the number of the row in its unit.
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

// builder collects the rows of a window.
type builder struct {
	runs    []run
	rows    int
	size    int64
	spans   []Span
	origins []origin
	odd     map[string]string // why each of the columns that the window omits can't be read
	absent  absences
}

// run is consecutive rows of a window that have the same types. It becomes one record batch.
type run struct {
	columns []format.Column
	size    int64
}

// runBytes is the size at which a run is full, so that its offsets fit into int32.
const runBytes = 256 << 20

// builders lets all scanners share the memory for collecting rows. A paused Scanner holds no
// builder.
var builders = sync.Pool{New: func() any { return new(builder) }}

func newBuilder() *builder {
	b := builders.Get().(*builder)
	*b = builder{runs: b.runs[:0]}
	return b
}

// free returns the builder to the pool. It may be called on nil.
func (b *builder) free() {
	if b == nil {
		return
	}
	b.runs = slices.Delete(b.runs, min(1, len(b.runs)), len(b.runs)) // most windows have one
	b.origins = nil
	builders.Put(b)
}

// add appends a copy of some rows, which come from a block of a unit and begin at its first row to
// use.
func (b *builder) add(rows []format.Column, size int64, unit int, from block) {
	last := len(b.runs) - 1
	if last < 0 || b.runs[last].size+size > runBytes || !decode.SameTypes(b.runs[last].columns, rows) {
		b.beginRun(rows)
	}
	r := &b.runs[len(b.runs)-1]
	for i := range rows {
		format.AppendRows(&r.columns[i], &rows[i])
		b.noteOdd(&rows[i])
	}
	r.size += size
	b.size += size
	b.noteAbsent(from.lacks, rows[0].Rows)
	b.rows += rows[0].Rows
	if n := len(b.spans); n == 0 || b.spans[n-1].File != unit {
		b.spans = append(b.spans, Span{File: unit, Row: from.row + from.from})
		b.origins = append(b.origins, origin{path: from.path})
		if from.folder {
			b.origins[n].fileOf = from.part.FileOf
		}
	}
	b.spans[len(b.spans)-1].Rows += rows[0].Rows
}

// beginRun adds a run without rows. It reuses the memory of an earlier window.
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

// finish returns the window.
func (b *builder) finish(s *Stream) (*Window, error) {
	w := &Window{Size: b.size, Spans: b.spans, origins: b.origins}
	types, omitted := b.omitOdd(s.columns.unify(b.runs))
	if len(types) == 0 {
		return nil, omitted
	}
	w.Omitted = omitted
	records := mapped.Records{Name: w.origins[0].path, Options: decode.Describe(types), Prepare: s.columns.nameAll}
	if len(w.origins) > 1 {
		records.Name = format.FirstAndMore(records.Name, len(w.origins))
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
	if w.Table, err = mapped.OpenRecords(records, s.columns.reading); err != nil {
		return nil, w.explain(err)
	}
	if b.absent != nil {
		w.Absent = b.absent.has
	}
	return w, nil
}

// explain names the original file in an error of opening the window.
func (w *Window) explain(err error) error {
	at, ok := errors.AsType[*ipcfile.Error](err)
	if !ok {
		return err
	}
	at.Batch = -1
	null, isNull := errors.AsType[*ipcfile.NullError](at.Err)
	if isNull && null.Row >= 0 {
		at.File, null.Row = w.locate(null.Row)
	}
	if need, ok := errors.AsType[*mapped.NeedsFloat](err); ok {
		return fault.Optionf("%w; the inferred types of columns %q cannot represent the fill value for nulls; "+
			"set their type to float64 in Options.Types", err, need.Columns)
	}
	if isNull {
		return fault.Optionf("%w; if you do not need the column with nulls, list only the other columns in Options.Columns", err)
	}
	return err
}
