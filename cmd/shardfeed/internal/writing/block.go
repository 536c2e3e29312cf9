package writing

import (
	"bufio"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"hash/crc32"
	"io"
	"math"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/encoding/stabletext"
	"github.com/shardfeed/shardfeed/internal/storage/write/typed"
	"github.com/shardfeed/shardfeed/internal/value"
	"github.com/shardfeed/shardfeed/internal/value/coltype"
)

// header is the JSON line that starts each message from Python. If the message contains rows, the binary data of each
// column follows, in native byte order: see columnHeader.
type header struct {
	// Probe, if set, is a new fingerprint of the transform's output, to be verified on resume. The message then
	// contains no rows.
	Probe json.RawMessage `json:"probe"`
	// Held, if nonzero, is the ID of a block stored by [BlockStore.Put]. All other fields are then unused.
	Held int64 `json:"held"`

	sourceRows
	// Tuples is true if the rows are tuples instead of dicts, so every row must have every column.
	Tuples bool `json:"tuples"`
	// Arrow is set if source rows follow as an Arrow stream. A second header after the stream describes the block.
	// Fingerprints exclude the stream, because equal rows may be serialized differently.
	Arrow *struct {
		Rows, Bytes int
		// All is true if every column in the stream is part of the output. Columns then lists only additional ones.
		All bool
	} `json:"arrow"`
	Columns []columnHeader `json:"columns"`
}

// columnHeader describes a column sent by Python. The column's values are taken from one or more arrays, called
// pieces.
type columnHeader struct {
	Name   string        `json:"name"`
	Pieces []pieceHeader `json:"pieces"`
	// Cells is true if the data starts with two int32 values per row: a piece index (or -1 for no value), and a
	// position within that piece. Otherwise, a single piece contains all rows in order.
	Cells bool `json:"cells"`
}

// pieceHeader describes one array of values in a column sent by Python. The array is either a reference to a column
// of the source dataset, or new data. New data is sent as int32 offsets (only if it is ragged), followed by the raw
// bytes.
type pieceHeader struct {
	Source *string `json:"source"` // name of the referenced source column, or nil for new data

	Kind  string     `json:"kind"` // a typed.Piece kind, or "tagged" for JSON with type tags
	Type  batch.Type `json:"type"`
	Shape []int      `json:"shape"`
	Rows  int        `json:"rows"`
	// Array is true if the values are tensors or NumPy scalars, rather than Python lists or numbers.
	Array bool `json:"array"`
	// List is true if the values are lists, even if their elements have a fixed numeric type.
	List bool `json:"list"`
	// StoredTimes is true if the values contain times copied from the source, in the source's units.
	StoredTimes bool `json:"stored_times"`
	// ClassesOf, if set, names the source column whose class labels these values are.
	ClassesOf *string `json:"classes_of"`
}

// Source provides the input rows of a transform, so that an output block can refer to their values instead of copying
// them.
type Source struct {
	// Column returns the values of the named column, and reports whether it exists.
	Column   func(key string) (typed.Column, bool, error)
	Rows     int
	Declared []coltype.Type
	// Release frees the rows. It may be nil.
	Release func()
}

// block is a group of transformed rows received from Python, ready to be written.
type block struct {
	sourceRows
	values       typed.Rows
	hasTupleRows bool
	types        []coltype.Type // the type of each column; nil if the rows have incompatible types
	release      func()
}

// readBlock reads the block of rows described by h. Columns may refer to the rows in source. The returned block takes
// ownership of source.
func readBlock(h header, in *bufio.Reader, source Source) (b *block, err error) {
	b = &block{release: source.Release}
	if h.Arrow != nil {
		stream := make([]byte, h.Arrow.Bytes)
		if _, err := io.ReadFull(in, stream); err != nil {
			return nil, fmt.Errorf("%w: %w", errIncomplete, err)
		}
		rows, err := typed.FromArrow(stream, h.Arrow.Rows)
		if err != nil {
			return nil, InputError{err}
		}
		source.Rows = rows.Len
		source.Column = func(key string) (typed.Column, bool, error) {
			i := slices.IndexFunc(rows.Columns, func(c typed.Column) bool { return c.Name == key })
			return rows.Columns[max(i, 0)], i >= 0, nil
		}
		if h.Arrow.All {
			b.values.Columns = rows.Columns
		}
		if err := readJSONLine(in, &h); err != nil {
			return nil, err
		}
	}
	b.sourceRows, b.values.Len, b.hasTupleRows = h.sourceRows, h.Rows, h.Tuples
	for i, sent := range h.Columns {
		c, err := readColumn(sent, h.Rows, in, source, coltype.Find(source.Declared, sent.Name, i))
		if err != nil {
			return nil, err
		}
		b.values.Columns = append(b.values.Columns, c)
	}
	b.types, _ = b.values.Types(0, b.Rows) // on error, part.widenSchema reports the offending row
	return b, nil
}

// readColumn reads the column described by desc, resolving any references to the columns of source. declared is the
// type of the source column with the same name, or nil.
func readColumn(desc columnHeader, rows int, in *bufio.Reader, source Source, declared *coltype.Type) (c typed.Column, err error) {
	c = typed.Column{Name: desc.Name, Mixed: declared != nil && declared.Has(coltype.Mixed)}
	if desc.Cells {
		cells, err := readInt32s(in, 2*rows)
		if err != nil {
			return c, err
		}
		c.Cells = make([]typed.Cell, rows)
		for i := range c.Cells {
			c.Cells[i] = typed.Cell{Piece: cells[2*i], Row: cells[2*i+1]}
		}
	}
	parts := make([]typed.Column, len(desc.Pieces)) // a source column may itself consist of several pieces
	lengths, first := make([]int, len(parts)), make([]int32, len(parts))
	for i, p := range desc.Pieces {
		if p.Source == nil {
			piece, err := readPiece(p, in, declared, source.Declared)
			if err != nil {
				return c, fmt.Errorf("column %q: %w", c.Name, err)
			}
			parts[i].Pieces, lengths[i] = []typed.Piece{piece}, p.Rows
		} else if parts[i], err = sourceColumn(source, *p.Source); err != nil {
			return c, err
		} else {
			lengths[i] = source.Rows
		}
		first[i] = int32(len(c.Pieces))
		c.Pieces = append(c.Pieces, parts[i].Pieces...)
		c.Mixed = c.Mixed || parts[i].Mixed
	}
	if !desc.Cells {
		if len(parts) != 1 || lengths[0] < rows {
			return c, fmt.Errorf("internal error: Python sent too few values in column %q for a batch of %d rows", c.Name, rows)
		}
		c.Cells = parts[0].Cells
		return c, nil
	}
	for row, cell := range c.Cells {
		if cell.Piece < 0 {
			continue
		}
		if int(cell.Piece) >= len(parts) || cell.Row < 0 || int(cell.Row) >= lengths[cell.Piece] {
			return c, fmt.Errorf("internal error: row %d of column %q from Python has "+
				"a value index that is out of range", row, c.Name)
		}
		c.Cells[row] = parts[cell.Piece].Cell(int(cell.Row))
		c.Cells[row].Piece += first[cell.Piece]
	}
	if c.Pieces == nil { // all rows are None
		c.Pieces = []typed.Piece{{Origin: coltype.Origin{Facts: coltype.FromPython}}}
	}
	return c, nil
}

func sourceColumn(source Source, key string) (c typed.Column, err error) {
	found := false
	if source.Column != nil {
		c, found, err = source.Column(key)
	}
	if err == nil && !found {
		err = fmt.Errorf("a row refers to column %q, which does not exist in the source dataset", key)
	}
	return c, err
}

// readInt32s reads n int32 values in native byte order.
func readInt32s(in io.Reader, n int) ([]int32, error) {
	numbers := make([]int32, n)
	if _, err := io.ReadFull(in, batch.Values("", numbers).Data); err != nil {
		return nil, fmt.Errorf("%w: %w", errIncomplete, err)
	}
	return numbers, nil
}

// readPiece reads the array of values described by desc. declared is the type of the corresponding source column, or
// nil. sourceTypes is the source's whole schema, which is used to look up class names.
func readPiece(desc pieceHeader, in io.Reader, declared *coltype.Type, sourceTypes []coltype.Type) (p typed.Piece, err error) {
	p = typed.Piece{Kind: desc.Kind, IsList: desc.List, IsTensor: !desc.List, Origin: coltype.Origin{Facts: coltype.FromPython, Declared: declared}}
	p.Column = batch.Column{Field: batch.Field{Type: desc.Type, Shape: desc.Shape}, Rows: desc.Rows}
	p.Origin.StoredTimes = desc.StoredTimes
	if desc.Array {
		p.Origin.Facts |= coltype.Sized
	}
	if desc.ClassesOf != nil {
		if classes := coltype.Find(sourceTypes, *desc.ClassesOf, 0); classes != nil {
			p.Feature = classes.Feature
		}
	}
	size := p.Rows * p.RowBytes()
	if p.Ragged() {
		if p.Offsets, err = readInt32s(in, p.Rows+1); err != nil {
			return p, err
		}
		size = int(p.Offsets[p.Rows]) * p.Item().RowBytes()
	}
	if size < 0 || size > math.MaxInt32 {
		return p, fmt.Errorf("a batch of %d rows is too large to write (%d bytes); keep each row under 1 GiB", p.Rows, size)
	}
	p.Data = make([]byte, size)
	if _, err := io.ReadFull(in, p.Data); err != nil {
		return p, fmt.Errorf("%w: %w", errIncomplete, err)
	}
	if desc.Kind != "tagged" {
		return p, nil
	}
	parsed := typed.Values(p.Rows, func(to *value.Buffer, row int) { to.ParseTagged(p.Row(row).Data, nil) })
	parsed.Origin = p.Origin
	return parsed, nil
}

// free releases the source rows that b refers to.
func (b *block) free() {
	if b.release != nil {
		b.release()
	}
}

// digest returns a checksum of the block's rows. Unfinished writes store it, to verify on resume that the transform
// still produces the same output.
func (b *block) digest() string {
	castagnoli := crc32.New(crc32.MakeTable(crc32.Castagnoli))
	fmt.Fprint(castagnoli, b.Rows, b.Dropped, b.Continued)
	var scratch value.Buffer
	size := uint32(0)
	for i := range b.values.Columns {
		c := &b.values.Columns[i]
		stabletext.Fprintf(castagnoli, "%q", c.Name)
		for row := range b.Rows {
			v := c.Value(row, &scratch)
			castagnoli.Write(v) // writing to a hash never fails
			size += uint32(len(v))
		}
	}
	return fmt.Sprintf("%x", binary.BigEndian.AppendUint32(castagnoli.Sum(nil), size))
}
