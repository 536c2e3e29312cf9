package csv

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync"
	"unicode/utf8"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/text"
	"github.com/shardfeed/shardfeed/internal/storage/note"
)

// columnType specifies how the fields of a column are parsed.
type columnType struct {
	typ         fieldType
	allowed     traits // the value traits that the column accepts; any other trait is a type mismatch
	isInferred  bool   // whether typ was inferred, and so may change after a mismatch
	isMerged    bool   // whether typ comes from the dataset's schema, and so possibly from other files
	isTwoDigits bool   // whether the column has leading zeros, so that a value of 100 or more makes it text
	fault       error  // why the column cannot be read, or nil
}

// takesWholeFloat reports whether a field with the traits t must be passed to notation.parseWhole.
func (c *columnType) takesWholeFloat(t traits) bool {
	return t&hasFloat != 0 && !c.isInferred && (c.typ == typeInt || c.typ == typeUint)
}

// wouldRound reports whether a field with the traits t is an integer that the column would round, although the user has
// not asked for floats.
func (c *columnType) wouldRound(t traits) bool {
	return t&(hasInexact|hasFloat) == hasInexact && c.isMerged && c.typ == typeFloat
}

// readRows decodes the file with the given column types, and passes each block of rows to write. It returns
// format.ErrType if a value does not match an inferred type.
func (f *file) readRows(ctx context.Context, notes note.Sink, types map[string]columnType, write func([]format.Column) error) error {
	t, err := f.open(ctx, notes)
	if err != nil {
		return err
	}
	defer t.Close()
	columns := make([]columnType, len(t.names))
	for i, name := range t.names {
		var known bool
		columns[i], known = types[name]
		if f.set.mode.Streamed && (!known || !f.set.wanted.Has(name)) {
			columns[i] = columnType{typ: typeText} // text accepts any value
		}
	}
	f.addInferenceWarnings(t, columns)
	dialect := t.dialect // copied because t.next may change it
	t.AppendRecords = t.appendRowsFast
	next := func(ctx context.Context) ([]byte, error) { return t.next(ctx, notes) }
	reader := text.ParallelDecoder{File: f.Name, Next: t.Segments(next), Columns: func(*text.Segment) int { return len(columns) }}
	reader.Serial = f.set.mode.Streamed
	marks := sync.OnceValues(func() (traits, error) { return f.surveyMarks(ctx, notes) })
	reader.Decode = func(_ context.Context, notes note.Sink, p *text.Segment, rows *format.Rows) error {
		d := decoder{t, splitter{dialect: dialect}, rows, slices.Clone(columns), make([]*format.Builder, len(columns)), format.ColumnErrors{}, marks}
		if reader.Serial {
			d.columns = columns // keep the changes of widenType for the rest of the file
		}
		return d.decodeSegment(notes, p)
	}
	finisher := newBlockFinisher(t, columns)
	hasStreamedBackslash := false
	err = reader.Read(ctx, notes, func(columns []format.Column) error {
		for i := range columns {
			columns[i].Index = slices.Contains(t.names[:t.indexLevels], columns[i].Name)
		}
		columns, err := finisher.finish(notes, columns)
		if err != nil {
			return err
		}
		if reader.Serial { // warn now, since a stream may reach the end of the file much later
			hasStreamedBackslash = t.firstBackslashLine > 0
			t.warnIfEscapesAreAmbiguous()
			f.set.reportWarnings(notes, f.Name, &t.warnings)
		}
		return write(columns)
	})
	if hasStreamedBackslash && errors.Is(err, format.ErrAgain) {
		return t.streamedEscapesError()
	}
	if err == nil {
		t.warnIfEscapesAreAmbiguous()
		t.addEndOfFileWarnings()
		f.set.reportWarnings(notes, f.Name, &t.warnings)
	}
	return err
}

// decoder converts the text of CSV rows into typed columns.
type decoder struct {
	t        *rowReader
	split    splitter
	rows     *format.Rows
	columns  []columnType
	builders []*format.Builder // the builder for each column; nil until a value has established its type
	faults   format.ColumnErrors
	marks    func() (traits, error) // returns the result of file.surveyMarks
}

// decodeSegment decodes all rows of p. It decodes runs of rows in bulk where possible, and falls back to one row at a
// time in between.
func (d *decoder) decodeSegment(notes note.Sink, p *text.Segment) error {
	run := runDecoderPool.Get().(*runDecoder)
	run.decoder = d
	defer runDecoderPool.Put(run)
	longest := max(runRows, runBytes/(len(p.Text)/len(p.Ends)))
	// A run that stops early wastes work, so back off: shorten the next run, and decode more single rows before it.
	length, pause := longest, 1
	for i := 0; i < len(p.Ends); {
		maxRows := min(length, len(p.Ends)-i)
		n := run.decodeRun(p, i, maxRows)
		i += n
		if n == maxRows {
			length, pause = min(2*length, longest), 1
			continue
		}
		for end := min(i+pause, len(p.Ends)); i < end; i++ {
			if err := d.decodeOrSkipRow(notes, p, i); err != nil {
				return err
			}
		}
		length = max(runRows, n)
		if n < runRows {
			pause = min(2*pause, 8*runRows)
		}
	}
	for name, err := range d.faults {
		if b := d.rows.Lookup(name); b != nil { // nil if the column's only row was skipped
			b.Column = format.UnreadableColumn(name, d.rows.Len(), err)
		}
	}
	return nil
}

func (d *decoder) decodeOrSkipRow(notes note.Sink, p *text.Segment, i int) error {
	err := d.decodeRow(p.Record(i), p.Lines[i], p.Row+i == 0)
	if err == nil {
		return d.rows.End()
	}
	clear(d.builders) // Skip may remove columns
	return d.rows.Skip(notes, d.t.csv.set.mode, d.rows.ErrAt(p.Lines[i], err))
}

func (d *decoder) decodeRow(text []byte, line int, isFirstRow bool) error {
	if err := d.split.splitRow(text); err != nil {
		return d.t.addTruncationHint(err, line)
	}
	if fields := len(d.split.fields); fields < len(d.columns) {
		return d.t.addTruncationHint(d.t.fieldCountError(fields, text, isFirstRow), line)
	} else if fields > len(d.columns) {
		return d.t.fieldCountError(fields, text, isFirstRow)
	}
	for i, field := range d.split.fields {
		var err error
		switch {
		case len(field) == 0 && d.t.isUnnamed[i]: // Excel may end all lines with a separator
			d.builders[i] = nil // Rows.Set adds the nulls later
		case d.columns[i].typ == typeText:
			if err = d.appendText(i, field); err == errEncoding {
				d.builders[i] = nil
				err = d.faults.Add(d.t.csv.set.mode, d.rows, d.t.names[i], d.rows.ErrAt(line, d.t.addEncodingTruncationHint(err, field, line)))
			}
		default:
			err = d.appendNumber(i, field, line)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// addEncodingTruncationHint adds a hint to the encoding error err if the file appears to be truncated, that is, if
// field ends in an incomplete UTF-8 character and belongs to an unterminated last row.
func (t *rowReader) addEncodingTruncationHint(err error, field []byte, line int) error {
	if !text.EndsWithPartialRune(field) {
		return err
	}
	return t.addTruncationHint(err, line)
}

func (d *decoder) isNullText(field []byte) bool {
	// Polars, DuckDB and Spark write "" for empty text. Pandas writes it for a null in a single column.
	return len(field) == 0 && (field == nil || d.t.quoteAll || len(d.columns) == 1) || d.t.notation.isNull(field)
}

func (d *decoder) appendText(i int, field []byte) error {
	if d.isNullText(field) {
		return d.appendNull(i)
	} else if !utf8.Valid(field) {
		return errEncoding
	} else if d.builders[i] == nil {
		return d.setFirstValue(i, format.Text(field))
	}
	b := d.growColumn(i)
	b.Data = append(b.Data, field...)
	b.Offsets = append(b.Offsets, int32(len(b.Data)))
	return nil
}

func (d *decoder) appendNumber(i int, field []byte, line int) error {
	c := &d.columns[i]
	t, bits, float := d.t.notation.parse(field)
	if c.takesWholeFloat(t) {
		t, bits, float = d.t.notation.parseWhole(field)
	} else if t&^c.allowed != 0 && c.isInferred && d.t.csv.set.mode.Streamed {
		if err := d.widenType(i, t, field, line); err != nil {
			return err
		}
	}
	switch {
	case t == 0:
		return d.appendNull(i)
	case t&^c.allowed != 0 && c.isInferred && d.t.csv.set.mode.Streamed:
		return streamTypeError(d.t.names[i], field, c.typ)
	case t&^c.allowed != 0 && c.isInferred:
		return format.ErrType
	case t&^c.allowed != 0:
		return fmt.Errorf("column %q: cannot parse %.40q as %s", d.t.names[i], field, fieldTypeNames[c.typ])
	case c.wouldRound(t):
		d.failColumn(i, d.t.cellError(d.t.names[i], line, "value %.40s would be rounded because the column is float64 in other "+
			"rows or files; set its type to string, or to float64 to round the values (Options.Types)", field))
	}
	if c.typ == typeFloat {
		bits = math.Float64bits(float)
	}
	switch {
	case d.builders[i] != nil:
	case c.typ == typeBool:
		return d.setFirstValue(i, bits == 1)
	case c.typ == typeInt:
		return d.setFirstValue(i, int64(bits))
	case c.typ == typeUint:
		return d.setFirstValue(i, batch.Values("", []uint64{bits}))
	default:
		return d.setFirstValue(i, float)
	}
	b := d.growColumn(i)
	if c.typ == typeBool {
		b.Data = append(b.Data, byte(bits))
	} else {
		b.Data = binary.NativeEndian.AppendUint64(b.Data, bits)
	}
	return nil
}

// failColumn makes column i unreadable, unless it already is. The row is not bad, so it is never skipped.
func (d *decoder) failColumn(i int, err error) {
	if name := d.t.names[i]; d.faults[name] == nil {
		d.faults[name] = err
	}
}

func (d *decoder) appendNull(i int) error {
	if d.builders[i] == nil {
		return d.rows.Set(d.t.names[i], nil)
	}
	d.builders[i].AddNulls(1)
	return nil
}

// setFirstValue stores a value in column i through Rows.Set, which establishes the column's type. It caches the
// column's builder, so that later values can be appended directly.
func (d *decoder) setFirstValue(i int, value any) error {
	err := d.rows.Set(d.t.names[i], value)
	d.builders[i] = d.rows.Lookup(d.t.names[i])
	return err
}

// growColumn adds a non-null row to column i, and returns the column's builder. The caller must append the value.
func (d *decoder) growColumn(i int) *format.Builder {
	b := d.builders[i]
	b.Rows++
	if b.Null != nil {
		b.Null = append(b.Null, false)
	}
	return b
}
