package typed

import (
	"bytes"
	"fmt"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/platform/memory"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/arrow"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
	"github.com/shardfeed/shardfeed/internal/value"
	"github.com/shardfeed/shardfeed/internal/value/coltype"
)

// Rows is a group of table rows, stored by column.
type Rows struct {
	Len     int
	Columns []Column
}

// Column contains the values of one key.
type Column struct {
	Name   string
	Pieces []Piece
	// Cells has an element for each row. If it is nil, row i has value i of the only piece.
	Cells []Cell
	// Mixed indicates that the source allows values of any type for this key.
	Mixed bool
}

// Cell refers to a value in a piece. A Piece of -1 means null.
type Cell struct{ Piece, Row int32 }

// Piece contains values that have the same origin.
type Piece struct {
	batch.Column
	// Kind is a value of shards.Column.Kind, or "photo" for images stored in one directory per class.
	Kind string
	// Null marks the null rows, and NullValues marks the null numbers within lists. Both may be nil.
	Null, NullValues []bool
	// IsList marks fixed-shape rows as lists rather than tensors. IsTensor marks ragged rows as tensors.
	IsList, IsTensor bool
	// Origin.Declared may be nil.
	Origin coltype.Origin
	// Feature, if not empty, describes scalars produced by Python, for example by listing their class names.
	Feature string
}

// Values returns a piece of kind "value". It calls add to append the value of each row.
func Values(rows int, add func(to *value.Buffer, row int)) Piece {
	c := format.BytesColumn("", "")
	c.Rows = rows
	return Piece{Column: format.Encode(c, add).Column, Kind: "value"}
}

// Whole returns a piece for a batch column that was read with storage.Options.Whole. It parses JSON, unless the source
// declares it as a type. declared may be nil. It returns an error if the result doesn't fit in memory.
func Whole(c batch.Column, changes value.Changes, declared *coltype.Type) (Piece, error) {
	p := Piece{Column: c, Kind: "value", Origin: coltype.Origin{Declared: declared}}
	isText := declared != nil && declared.Kind == coltype.JSON && !changes.Any()
	isJSON := func(row int) bool { return !isText && value.Tag(p.rowData(row)[0]) == value.JSON }
	hasJSON := false
	for row := 0; row < c.Rows && !hasJSON; row++ {
		hasJSON = isJSON(row)
	}
	if !hasJSON && !changes.Any() {
		return p, nil
	}
	size := 0
	for row := range c.Rows {
		if _, text, _, _ := value.Next(p.rowData(row)); isJSON(row) {
			size += value.ParseCapacity(text)
		} else {
			size += len(p.rowData(row))
		}
	}
	buffer, err := memory.Grow(value.Buffer(nil), size)
	if err != nil {
		return p, fmt.Errorf("cannot parse the values of column %q: %w", c.Name, err)
	}
	parsed := Values(c.Rows, func(to *value.Buffer, row int) {
		begin := len(*to)
		if row == 0 {
			*to = buffer
		}
		if changes.Any() {
			changes.Apply(to, p.rowData(row), c.Name)
		} else if _, text, _, _ := value.Next(p.rowData(row)); !isJSON(row) || to.Parse(text) != nil {
			*to = append((*to)[:begin], p.rowData(row)...)
		}
	})
	parsed.Origin = p.Origin
	if hasJSON {
		parsed.Origin.Facts = coltype.FromJSON
	}
	return parsed, nil
}

// FromArrow returns the rows of an Arrow stream that Python has written.
func FromArrow(stream []byte, rows int) (Rows, error) {
	var chunks []Rows
	err := arrow.ReadWhole("the table", bytes.NewReader(stream), rows, func(columns []format.Column, declared []coltype.Type) error {
		for i, c := range columns {
			if c.HasNullLists() { // as a tensor, each null list would become a list of nulls
				columns[i] = c.As(format.BytesColumn(c.Name, ipcfile.JSON).Empty())
			}
		}
		if columns != nil {
			chunks = append(chunks, rowsFromColumns(columns, declared))
		}
		return nil
	})
	if err != nil || len(chunks) == 0 {
		return Rows{}, err
	}
	all := chunks[0]
	for _, chunk := range chunks[1:] {
		for i := range all.Columns {
			c := &all.Columns[i]
			if c.Cells == nil {
				c.Cells = appendCells(nil, 0, all.Len)
			}
			c.Cells = appendCells(c.Cells, len(c.Pieces), chunk.Len)
			c.Pieces = append(c.Pieces, chunk.Columns[i].Pieces[0])
		}
		all.Len += chunk.Len
	}
	return all, nil
}

func appendCells(cells []Cell, piece, rows int) []Cell {
	for row := range rows {
		cells = append(cells, Cell{int32(piece), int32(row)})
	}
	return cells
}

// rowsFromColumns wraps decoded, unflattened columns in a Rows value. declared holds their types in the source
// schema, and may be nil.
func rowsFromColumns(columns []format.Column, declared []coltype.Type) Rows {
	rows := Rows{Len: columns[0].Rows}
	for i, c := range columns {
		p := Piece{Column: c.Column, Kind: string(c.Kind), Null: c.Null, NullValues: c.NullValues}
		p.Origin.Declared = coltype.Find(declared, c.Name, i)
		if c.Photo {
			p.Kind = "photo"
		}
		rows.Columns = append(rows.Columns, Column{Name: c.Name, Pieces: []Piece{p}, Mixed: p.Kind == "value" || p.Kind == "json"})
	}
	return rows
}

// Cell returns the cell of a row.
func (c *Column) Cell(row int) Cell {
	if c.Cells == nil {
		return Cell{0, int32(row)}
	}
	return c.Cells[row]
}

// encodedNull is the value of a cell that refers to no piece.
var encodedNull = func() (v value.Buffer) {
	v.Add(value.Null, nil)
	return v
}()

// Value returns the encoded value of a row. The result may point into scratch.
func (c *Column) Value(row int, scratch *value.Buffer) []byte {
	cell := c.Cell(row)
	if cell.Piece < 0 {
		return encodedNull
	}
	return c.Pieces[cell.Piece].value(int(cell.Row), scratch)
}

// rowData returns the bytes of the given row. p must be a ragged uint8 column.
func (p *Piece) rowData(row int) []byte { return p.Data[p.Offsets[row]:p.Offsets[row+1]] }

func (p *Piece) isNull(row int) bool { return p.Kind == "" || p.Null != nil && p.Null[row] }

func (p *Piece) hasNumbers() bool { return p.Kind == "number" || p.Kind == "bool" }

// isDenseArray reports whether p is a fixed-shape numeric or boolean column without null masks.
func (p *Piece) isDenseArray() bool {
	hasNullMask := p.Null != nil || p.NullValues != nil
	return p.hasNumbers() && !hasNullMask && !p.Ragged()
}

var tagByKind = map[string]value.Tag{"string": value.Text, "binary": value.Bytes, "image": value.Image, "photo": value.Photo, "json": value.JSON}

// newScratch returns a buffer for the encoded value of any row of c, or an error if the largest one doesn't fit in memory.
func (c *Column) newScratch() (value.Buffer, error) {
	largest := 0
	for i := range c.Pieces {
		p := &c.Pieces[i]
		for row := 0; row < p.Rows && len(p.Data) >= memory.Large && p.Kind != "value"; row++ {
			_, n := p.elementRange(row)
			largest = max(largest, n*p.Type.Size())
		}
	}
	scratch, err := memory.Grow(value.Buffer(nil), largest)
	if err != nil {
		return nil, fmt.Errorf("cannot copy a value of %d bytes: %w", largest, err)
	}
	return scratch, nil
}

func (p *Piece) value(row int, scratch *value.Buffer) []byte {
	*scratch = (*scratch)[:0]
	switch {
	case p.isNull(row):
		return encodedNull
	case p.Kind == "value":
		return p.rowData(row)
	case !p.hasNumbers():
		scratch.Add(tagByKind[p.Kind], p.rowData(row))
	case p.NullValues != nil:
		first, n := p.elementRange(row)
		nulls := p.NullValues[first : first+n]
		if !slices.Contains(nulls, true) {
			scratch.Row(p.Column, p.Kind, row, nil)
			break
		}
		scratch.Row(p.Column, p.Kind, row, func(i, n int) bool { return n == 1 && nulls[i] })
	case p.IsList && !p.Ragged() && len(p.Shape) > 0:
		scratch.List(p.Row(row), p.Kind)
	default:
		scratch.Row(p.Column, p.Kind, row, nil)
	}
	return *scratch
}

// elementRange returns the index of the row's first element in the column data, and the number of elements in the
// row.
func (p *Piece) elementRange(row int) (first, n int) {
	if !p.Ragged() {
		return row * p.Values(), p.Values()
	}
	perItem := p.Item().Values()
	return int(p.Offsets[row]) * perItem, int(p.Offsets[row+1]-p.Offsets[row]) * perItem
}

// RowBytes returns the approximate size of a row's values. The result does not depend on the other rows.
func (r Rows) RowBytes(row int) (n int) {
	for i := range r.Columns {
		c := &r.Columns[i]
		cell := c.Cell(row)
		if cell.Piece < 0 || c.Pieces[cell.Piece].isNull(int(cell.Row)) {
			continue
		}
		if p := &c.Pieces[cell.Piece]; p.Kind == "value" {
			n += value.Size(p.rowData(int(cell.Row)))
		} else {
			_, values := p.elementRange(int(cell.Row))
			n += values * p.Type.Size()
		}
	}
	return n
}

// Types returns the types of the rows from first up to end. Any error comes from coltype.Widen.
func (r Rows) Types(first, end int) ([]coltype.Type, error) {
	types := make([]coltype.Type, len(r.Columns))
	for i := range r.Columns {
		var err error
		if types[i], err = r.Columns[i].inferType(first, end); err != nil {
			return nil, err
		}
	}
	return types, nil
}

// FirstClash returns the first row whose types conflict with the given types or with earlier rows, and the conflict.
func (r Rows) FirstClash(types []coltype.Type) (row int, err error) {
	for row := range r.Len {
		rowTypes, err := r.Types(row, row+1)
		if err == nil {
			types, err = coltype.WidenKeys(types, rowTypes)
		}
		if err != nil {
			return row, err
		}
	}
	return 0, fmt.Errorf("internal error: a batch of %d rows has conflicting column types, "+
		"but the writer could not identify the row that caused the conflict", r.Len)
}

func (c *Column) inferType(first, end int) (all coltype.Type, err error) {
	types := make([]coltype.Type, len(c.Pieces))
	p := &c.Pieces[0]
	coversPiece := c.Cells == nil && first == 0 && end == p.Rows
	if coversPiece && end > 0 && p.isDenseArray() {
		p.addArrayType(&types[0], p.Column) // all rows at once
		end = 0
	}
	var scratch value.Buffer
	if slices.ContainsFunc(c.Pieces, func(p Piece) bool { return !p.hasNumbers() }) { // see addRowType
		if scratch, err = c.newScratch(); err != nil {
			return all, fmt.Errorf("column %q: %w", c.Name, err)
		}
	}
	last := Cell{-1, -1}
	for row := first; row < end; row++ {
		cell := c.Cell(row)
		if cell == last || cell.Piece < 0 {
			continue
		}
		last = cell
		c.Pieces[cell.Piece].addRowType(&types[cell.Piece], int(cell.Row), &scratch)
	}
	all.Name = c.Name
	if c.Mixed {
		all.Facts = coltype.Mixed
	}
	for i := range types {
		if all, err = coltype.Widen(all, c.Pieces[i].completeType(types[i], c.Name)); err != nil {
			return all, err
		}
	}
	return all, nil
}

// addRowType widens t so that it can represent the given row of p.
func (p *Piece) addRowType(t *coltype.Type, row int, scratch *value.Buffer) {
	switch {
	case p.hasNumbers() && p.NullValues == nil && !p.isNull(row):
		p.addArrayType(t, p.rowAsArray(row))
	case p.Kind != "string" || t.Kind != coltype.Text: // another string cannot change a Text type
		t.Add(p.value(row, scratch), p.Origin)
	}
}

// rowAsArray returns the given numeric row as a fixed-shape column with a single row.
func (p *Piece) rowAsArray(row int) batch.Column {
	numbers := p.Row(row)
	if len(p.Shape) > 0 {
		numbers.Shape = append([]int{numbers.Rows}, numbers.Shape...)
		numbers.Rows = 1
	}
	return numbers
}

// addArrayType widens t so that it can represent rows, a fixed-shape numeric or boolean column taken from p.
func (p *Piece) addArrayType(t *coltype.Type, rows batch.Column) {
	if p.Kind == "bool" {
		rows.Type = value.Bool
	}
	if p.IsList || p.Ragged() && !p.IsTensor {
		t.AddArray(rows, coltype.Varying, p.Origin)
	} else {
		t.AddArray(rows, coltype.Tensor, p.Origin)
	}
}

// completeType returns t, a type inferred from the values of p, with the given name and with the details that only
// p.Origin provides, such as the source's declared type.
func (p *Piece) completeType(t coltype.Type, name string) coltype.Type {
	t.Facts |= p.Origin.Facts
	if p.Origin.Facts&coltype.FromPython == 0 {
		t.Complete(p.Origin.Declared)
	}
	// In JSON files, only objects are flattened; other nested values stay JSON.
	if p.Origin.Facts&coltype.FromJSON != 0 && t.Kind != coltype.Struct {
		t.Facts |= coltype.AsJSON
	}
	if p.Origin.Declared != nil && p.Origin.Declared.Name != name { // a renamed pandas index is an ordinary column
		t.Facts &^= coltype.Index
	}
	if p.Feature != "" {
		t.Feature = p.Feature
	}
	t.Name = name
	return t
}
