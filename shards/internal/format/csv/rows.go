package csv

import (
	"context"
	"encoding/binary"
	"fmt"
	"math"
	"slices"
	"unicode/utf8"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/format/text"
)

// columnType specifies how the fields of a column are parsed.
type columnType struct {
	typ     fieldType
	holds   facts // the value traits that the column accepts; any other trait is a type mismatch
	warn    facts // the traits that cause a warning because parsing loses information
	guessed bool  // whether typ was inferred, and so may change after a mismatch
}

// readRows decodes the file with the given column types, and passes each block of rows to write. It returns
// format.ErrType if a value does not match an inferred type.
func (f *file) rows(ctx context.Context, types map[string]columnType, write func([]format.Column) error) error {
	t, err := f.open(ctx)
	if err != nil {
		return err
	}
	defer t.Close()
	columns := make([]columnType, len(t.names))
	for i, name := range t.names {
		var known bool
		columns[i], known = types[name]
		if f.set.mode.Streamed && (!known || !f.set.wanted.Has(name)) {
			columns[i] = columnType{typ: isText} // text accepts any value
		}
	}
	f.noteFindings(t, columns)
	dialect := t.dialect // copied because t.next may change it
	t.More = t.regularRows
	reader := text.Parallel{File: f.Name, Next: t.Passages(t.next), Columns: func(*text.Passage) int { return len(columns) }}
	reader.Serial = f.set.mode.Streamed
	reader.Decode = func(ctx context.Context, p *text.Passage, rows *format.Rows) error {
		d := decoder{t, splitter{dialect: dialect}, rows, slices.Clone(columns), make([]*format.Builder, len(columns)), format.Faults{}}
		if reader.Serial {
			d.columns = columns // keep the changes of widenType for the rest of the file
		}
		return d.read(ctx, p)
	}
	err = reader.Read(ctx, func(columns []format.Column) error {
		for i := range columns {
			columns[i].Index = t.index && columns[i].Name == t.names[0]
		}
		if reader.Serial { // warn now, since a stream may reach the end of the file much later
			f.set.warn(ctx, f.Name, &t.notes)
		}
		return write(columns)
	})
	if err == nil {
		t.noteRows()
		f.set.warn(ctx, f.Name, &t.notes)
	}
	return err
}

// decoder converts the text of CSV rows into typed columns.
type decoder struct {
	t       *table
	split   splitter
	rows    *format.Rows
	columns []columnType
	built   []*format.Builder // the builder for each column; nil until a value has established its type
	faults  format.Faults
}

// decodeSegment decodes all rows of p. It decodes runs of rows in bulk where possible, and falls back to one row at a
// time in between.
func (d *decoder) read(ctx context.Context, p *text.Passage) error {
	run := oldRuns.Get().(*run)
	run.decoder = d
	defer oldRuns.Put(run)
	longest := max(runRows, runBytes/(len(p.Text)/len(p.Ends)))
	// A run that stops early wastes work, so back off: shorten the next run, and decode more single rows before it.
	length, pause := longest, 1
	for i := 0; i < len(p.Ends); {
		most := min(length, len(p.Ends)-i)
		n := run.read(p, i, most)
		i += n
		if n == most {
			length, pause = min(2*length, longest), 1
			continue
		}
		for end := min(i+pause, len(p.Ends)); i < end; i++ {
			if err := d.rowOrSkip(ctx, p, i); err != nil {
				return err
			}
		}
		length = max(runRows, n)
		if n < runRows {
			pause = min(2*pause, 8*runRows)
		}
	}
	for name, err := range d.faults {
		d.rows.Lookup(name).Column = format.Faulty(name, d.rows.Len(), err)
	}
	return nil
}

func (d *decoder) rowOrSkip(ctx context.Context, p *text.Passage, i int) error {
	err := d.row(p.Record(i), p.Lines[i], p.Row+i == 0)
	if err == nil {
		return d.rows.End()
	}
	clear(d.built) // Skip may remove columns
	return d.rows.Skip(ctx, d.t.csv.set.mode, d.rows.ErrAt(p.Lines[i], err))
}

func (d *decoder) row(text []byte, line int, first bool) error {
	if err := d.split.row(text); err != nil {
		return d.t.suspectTruncation(err, line)
	}
	if fields := len(d.split.fields); fields < len(d.columns) {
		return d.t.suspectTruncation(d.t.misfit(fields, text, first), line)
	} else if fields > len(d.columns) {
		return d.t.misfit(fields, text, first)
	}
	for i, field := range d.split.fields {
		var err error
		switch {
		case len(field) == 0 && d.t.unnamed[i]: // Excel may end all lines with a separator
			d.built[i] = nil // Rows.Set adds the nulls later
		case d.columns[i].typ == isText:
			if err = d.text(i, field); err == errEncoding {
				d.built[i] = nil
				err = d.faults.Add(d.t.csv.set.mode, d.rows, d.t.names[i], d.rows.ErrAt(line, d.t.suspectEncoding(err, field, line)))
			}
		default:
			err = d.number(i, field, line)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// addEncodingTruncationHint adds a hint to the encoding error err if the file appears to be truncated, that is, if
// field ends in an incomplete UTF-8 character and belongs to an unterminated last row.
func (t *table) suspectEncoding(err error, field []byte, line int) error {
	if !text.EndsWithinCharacter(field) {
		return err
	}
	return t.suspectTruncation(err, line)
}

func (d *decoder) isNullText(field []byte) bool {
	// Polars, DuckDB and Spark write "" for empty text. Pandas writes it for a null in a single column.
	return len(field) == 0 && (field == nil || d.t.quoteAll || len(d.columns) == 1) || d.t.notation.isNull(field)
}

func (d *decoder) text(i int, field []byte) error {
	if d.isNullText(field) {
		return d.null(i)
	} else if !utf8.Valid(field) {
		return errEncoding
	} else if d.built[i] == nil {
		return d.set(i, format.Text(field))
	}
	b := d.grow(i)
	b.Data = append(b.Data, field...)
	b.Offsets = append(b.Offsets, int32(len(b.Data)))
	return nil
}

func (d *decoder) number(i int, field []byte, line int) error {
	c := &d.columns[i]
	t, bits, float := d.t.notation.parse(field)
	if t&^c.holds != 0 && c.guessed && d.t.csv.set.mode.Streamed {
		d.widen(i, t, field, line)
	}
	switch {
	case t == 0:
		return d.null(i)
	case t&^c.holds != 0 && c.guessed && d.t.csv.set.mode.Streamed:
		return misguessed(d.t.names[i], field, c.typ)
	case t&^c.holds != 0 && c.guessed:
		return format.ErrType
	case t&^c.holds != 0:
		return fmt.Errorf("column %q: cannot parse %.40q as %s", d.t.names[i], field, fieldTypes[c.typ])
	case t&c.warn&hasInexact != 0:
		c.warn &^= hasInexact
		d.t.notes.add(line, d.t.names[i], "value %.40s is rounded because the column is float64 in other files; "+
			"set its type to string, uint64 or float64 (Options.Types)", field)
	case t&c.warn != 0:
		c.warn &^= hasZeros
		d.t.notes.add(line, d.t.names[i], "value %.40q is read as a number and loses its leading zeros; "+
			"set the column type to string or %s (Options.Types)", field, fieldTypes[c.typ])
	}
	if c.typ == isFloat {
		bits = math.Float64bits(float)
	}
	switch {
	case d.built[i] != nil:
	case c.typ == isBool:
		return d.set(i, bits == 1)
	case c.typ == isInt:
		return d.set(i, int64(bits))
	case c.typ == isUint:
		return d.set(i, batch.Values("", []uint64{bits}))
	default:
		return d.set(i, float)
	}
	b := d.grow(i)
	if c.typ == isBool {
		b.Data = append(b.Data, byte(bits))
	} else {
		b.Data = binary.NativeEndian.AppendUint64(b.Data, bits)
	}
	return nil
}

func (d *decoder) null(i int) error {
	if d.built[i] == nil {
		return d.rows.Set(d.t.names[i], nil)
	}
	d.built[i].AddNulls(1)
	return nil
}

// setFirstValue stores a value in column i through Rows.Set, which establishes the column's type. It caches the
// column's builder, so that later values can be appended directly.
func (d *decoder) set(i int, value any) error {
	err := d.rows.Set(d.t.names[i], value)
	d.built[i] = d.rows.Lookup(d.t.names[i])
	return err
}

// growColumn adds a non-null row to column i, and returns the column's builder. The caller must append the value.
func (d *decoder) grow(i int) *format.Builder {
	b := d.built[i]
	b.Rows++
	if b.Null != nil {
		b.Null = append(b.Null, false)
	}
	return b
}
