package format

import (
	"context"
	"encoding/binary"
	"fmt"
	"math"
	"slices"
	"unicode/utf8"

	"github.com/shardfeed/shardfeed/batch"
)

// csvColumn says how the fields of a column are read.
type csvColumn struct {
	typ     fieldType
	holds   facts // a value with other facts needs another type
	warn    facts // a value with one of these loses something
	guessed bool  // whether another type may be tried
}

// rows reads the rows. It fails with errType if a value doesn't have the type that was guessed.
func (f *csvFile) rows(ctx context.Context, types map[string]csvColumn, write func([]Column) error) error {
	t, err := f.open(ctx)
	if err != nil {
		return err
	}
	defer t.Close()
	columns := make([]csvColumn, len(t.names))
	for i, name := range t.names {
		columns[i] = types[name]
	}
	f.noteFindings(t, columns)
	dialect := t.dialect // t.next changes it
	t.more = t.regularRows
	err = inParallel(ctx, f.Name, t.passages(t.next), func(ctx context.Context, p *passage, rows *Rows) error {
		d := csvDecoder{t, splitter{dialect: dialect}, rows, slices.Clone(columns), make([]*building, len(columns)), faults{}}
		return d.read(ctx, p)
	}, func(columns []Column) error {
		for i := range columns {
			columns[i].Index = t.index && columns[i].Name == t.names[0]
		}
		return write(columns)
	})
	if err == nil {
		t.noteRows()
		f.set.warn(ctx, f.Name, &t.notes)
	}
	return err
}

// csvDecoder turns the rows of a passage into columns.
type csvDecoder struct {
	t       *table
	split   splitter
	rows    *Rows
	columns []csvColumn
	built   []*building // the columns of rows that have their type: values are appended to them
	faults  faults
}

// read reads a passage in runs, and the rows between them one by one.
func (d *csvDecoder) read(ctx context.Context, p *passage) error {
	run := oldRuns.Get().(*csvRun)
	run.csvDecoder = d
	defer oldRuns.Put(run)
	longest := max(runRows, runBytes/(len(p.text)/len(p.ends)))
	// A run that stops early wastes work. The next one is shorter, and comes later.
	for i, length, pause := 0, longest, 1; i < len(p.ends); {
		most := min(length, len(p.ends)-i)
		n := run.read(p, i, most)
		if i += n; n == most {
			length, pause = min(2*length, longest), 1
			continue
		}
		for end := min(i+pause, len(p.ends)); i < end; i++ {
			if err := d.rowOrSkip(ctx, p, i); err != nil {
				return err
			}
		}
		if length = max(runRows, n); n < runRows {
			pause = min(2*pause, 8*runRows)
		}
	}
	for name, err := range d.faults {
		d.rows.byName[name].Column = Faulty(name, d.rows.rows, err)
	}
	return nil
}

func (d *csvDecoder) rowOrSkip(ctx context.Context, p *passage, i int) error {
	err := d.row(ctx, p.record(i), p.lines[i], p.row+i == 0)
	if err == nil {
		return d.rows.End()
	}
	clear(d.built) // Skip may remove columns
	return d.rows.Skip(ctx, d.rows.ErrAt(p.lines[i], err))
}

func (d *csvDecoder) row(ctx context.Context, text []byte, line int, first bool) error {
	if err := d.split.row(text); err != nil {
		return err
	}
	if len(d.split.fields) != len(d.columns) {
		return d.t.misfit(len(d.split.fields), text, first)
	}
	for i, field := range d.split.fields {
		var err error
		switch {
		case len(field) == 0 && d.t.unnamed[i]: // Excel may end all lines with a separator
			d.built[i] = nil // Set adds the nulls
		case d.columns[i].typ == isText:
			if err = d.text(i, field); err == errCSVEncoding {
				d.built[i] = nil
				err = d.faults.add(ctx, d.rows, d.t.names[i], d.rows.ErrAt(line, err))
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

func (d *csvDecoder) isNullText(field []byte) bool {
	// Polars, DuckDB and Spark write "" for empty text. Pandas writes it for a null in a single column.
	return len(field) == 0 && (field == nil || d.t.quoteAll || len(d.columns) == 1) || d.t.notation.isNull(field)
}

func (d *csvDecoder) text(i int, field []byte) error {
	if d.isNullText(field) {
		return d.null(i)
	} else if !utf8.Valid(field) {
		return errCSVEncoding
	} else if d.built[i] == nil {
		return d.set(i, Text(field))
	}
	b := d.grow(i)
	b.Data = append(b.Data, field...)
	b.Offsets = append(b.Offsets, int32(len(b.Data)))
	return nil
}

func (d *csvDecoder) number(i int, field []byte, line int) error {
	c := &d.columns[i]
	t, bits, float := d.t.notation.parse(field)
	switch {
	case t == 0:
		return d.null(i)
	case t&^c.holds != 0 && c.guessed:
		return errType
	case t&^c.holds != 0:
		return fmt.Errorf("column %q: %.40q is not a value of type %s", d.t.names[i], field, fieldTypes[c.typ])
	case t&c.warn&hasInexact != 0:
		c.warn &^= hasInexact
		d.t.notes.add(line, d.t.names[i], "%.40s is rounded, since other files make the column float64: choose string, uint64 or float64 (Options.Types)", field)
	case t&c.warn != 0:
		c.warn &^= hasZeros
		d.t.notes.add(line, d.t.names[i], "%.40q is read as a number, without its leading zeros: choose string or %s (Options.Types)", field, fieldTypes[c.typ])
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
	if b := d.grow(i); c.typ == isBool {
		b.Data = append(b.Data, byte(bits))
	} else {
		b.Data = binary.NativeEndian.AppendUint64(b.Data, bits)
	}
	return nil
}

func (d *csvDecoder) null(i int) error {
	if d.built[i] == nil {
		return d.rows.Set(d.t.names[i], nil)
	}
	d.built[i].addNulls(1)
	return nil
}

// set sets the first value of a column, which gives it its type.
func (d *csvDecoder) set(i int, value any) error {
	err := d.rows.Set(d.t.names[i], value)
	d.built[i] = d.rows.byName[d.t.names[i]]
	return err
}

// grow adds a row to a column. The caller appends its value.
func (d *csvDecoder) grow(i int) *building {
	b := d.built[i]
	if b.Rows++; b.Null != nil {
		b.Null = append(b.Null, false)
	}
	return b
}
