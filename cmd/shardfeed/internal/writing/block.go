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
	"github.com/shardfeed/shardfeed/internal/value"
	"github.com/shardfeed/shardfeed/internal/value/coltype"
	"github.com/shardfeed/shardfeed/shards/typed"
)

// header is the line of JSON with which a message from Python begins. If it has rows, their data follows:
// for each column its cells, and the data of its pieces. All numbers have the machine's byte order.
type header struct {
	// Probe, if set, replaces the part's probe. Such a message has no rows.
	Probe json.RawMessage `json:"probe"`
	// Held, if set, names a block that [Held.Put] has taken. It stands for all other fields.
	Held int64 `json:"held"`

	sourceRows
	// Tuples says that the rows have no names of their own, so none may lack a key.
	Tuples bool `json:"tuples"`
	// Arrow is set if some rows of the source follow, as an Arrow stream. Then another header describes the
	// block. The hash of a probe begins there, since equal rows may give different streams.
	Arrow *struct {
		Rows, Bytes int
		// All says that its columns are those of the rows, and Columns has only further ones.
		All bool
	} `json:"arrow"`
	Columns []sentColumn `json:"columns"`
}

// sentColumn describes the values of a key.
type sentColumn struct {
	Name   string      `json:"name"`
	Pieces []sentPiece `json:"pieces"`
	// Cells says that there are two int32 for each row: the index of its piece or -1, and its row there.
	// Otherwise there is one piece, which has the rows in order.
	Cells bool `json:"cells"`
}

// sentPiece describes a column of the source, or some values that Python has made. Those have their offsets
// as int32 if they are ragged, and then their bytes.
type sentPiece struct {
	Source *string `json:"source"` // the name of that column

	Kind  string     `json:"kind"` // as in a typed.Piece, or "tagged" for tagged JSON
	Type  batch.Type `json:"type"`
	Shape []int      `json:"shape"`
	Rows  int        `json:"rows"`
	// Array says that they are tensors or numpy's numbers, and no lists or numbers of Python.
	Array bool `json:"array"`
	// List says that they are lists, even if their numbers have a type.
	List bool `json:"list"`
	// StoredTimes says that they have times of the source, with its units.
	StoredTimes bool `json:"stored_times"`
	// ClassesOf names the column of the source whose class numbers these are.
	ClassesOf *string `json:"classes_of"`
}

// Source has some rows of a write's source, to which a block can refer.
type Source struct {
	// Column returns the values of a key, or false if there is no such key.
	Column   func(key string) (typed.Column, bool, error)
	Rows     int
	Declared []coltype.Type
	// Release frees the rows. It may be nil.
	Release func()
}

// block is what the transform has made of some rows of the source.
type block struct {
	sourceRows
	values  typed.Rows
	tuples  bool
	types   []coltype.Type // nil if they clash
	release func()
}

// readBlock reads the data that follows a header. The block takes over the source.
func readBlock(h header, in *bufio.Reader, source Source) (b *block, err error) {
	b = &block{release: source.Release}
	if h.Arrow != nil {
		stream := make([]byte, h.Arrow.Bytes)
		if _, err := io.ReadFull(in, stream); err != nil {
			return nil, fmt.Errorf("%w: %w", errIncomplete, err)
		}
		rows, err := typed.FromArrow(stream, h.Arrow.Rows)
		if err != nil {
			return nil, Refusal{err}
		}
		source.Rows = rows.Len
		source.Column = func(key string) (typed.Column, bool, error) {
			i := slices.IndexFunc(rows.Columns, func(c typed.Column) bool { return c.Name == key })
			return rows.Columns[max(i, 0)], i >= 0, nil
		}
		if h.Arrow.All {
			b.values.Columns = rows.Columns
		}
		if err := readLine(in, &h); err != nil {
			return nil, err
		}
	}
	b.sourceRows, b.values.Len, b.tuples = h.sourceRows, h.Rows, h.Tuples
	for i, sent := range h.Columns {
		c, err := readColumn(sent, h.Rows, in, source, coltype.Find(source.Declared, sent.Name, i))
		if err != nil {
			return nil, err
		}
		b.values.Columns = append(b.values.Columns, c)
	}
	b.types, _ = b.values.Types(0, b.Rows) // part.append finds the row
	return b, nil
}

// readColumn reads the data of a column. declared is the type of the source's key with its name, or nil.
func readColumn(sent sentColumn, rows int, in *bufio.Reader, source Source, declared *coltype.Type) (c typed.Column, err error) {
	c = typed.Column{Name: sent.Name, Mixed: declared != nil && declared.Has(coltype.Mixed)}
	if sent.Cells {
		cells, err := readNumbers(in, 2*rows)
		if err != nil {
			return c, err
		}
		c.Cells = make([]typed.Cell, rows)
		for i := range c.Cells {
			c.Cells[i] = typed.Cell{Piece: cells[2*i], Row: cells[2*i+1]}
		}
	}
	parts := make([]typed.Column, len(sent.Pieces)) // a column of the source may have several pieces itself
	lengths, first := make([]int, len(parts)), make([]int32, len(parts))
	for i, p := range sent.Pieces {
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
	if !sent.Cells {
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
		c.Pieces = []typed.Piece{{Origin: coltype.Origin{Facts: coltype.Made}}}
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

// readNumbers reads n int32.
func readNumbers(in io.Reader, n int) ([]int32, error) {
	numbers := make([]int32, n)
	if _, err := io.ReadFull(in, batch.Values("", numbers).Data); err != nil {
		return nil, fmt.Errorf("%w: %w", errIncomplete, err)
	}
	return numbers, nil
}

// readPiece reads values that Python has made.
func readPiece(sent sentPiece, in io.Reader, declared *coltype.Type, all []coltype.Type) (p typed.Piece, err error) {
	p = typed.Piece{Kind: sent.Kind, IsList: sent.List, IsTensor: !sent.List, Origin: coltype.Origin{Facts: coltype.Made, Declared: declared}}
	p.Column = batch.Column{Field: batch.Field{Type: sent.Type, Shape: sent.Shape}, Rows: sent.Rows}
	p.Origin.StoredTimes = sent.StoredTimes
	if sent.Array {
		p.Origin.Facts |= coltype.Sized
	}
	if sent.ClassesOf != nil {
		if classes := coltype.Find(all, *sent.ClassesOf, 0); classes != nil {
			p.Feature = classes.Feature
		}
	}
	size := p.Rows * p.RowBytes()
	if p.Ragged() {
		if p.Offsets, err = readNumbers(in, p.Rows+1); err != nil {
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
	if sent.Kind != "tagged" {
		return p, nil
	}
	parsed := typed.Values(p.Rows, func(to *value.Buffer, row int) { to.ParseTagged(p.Row(row).Data, nil) })
	parsed.Origin = p.Origin
	return parsed, nil
}

// free releases the rows of the source.
func (b *block) free() {
	if b.release != nil {
		b.release()
	}
}

// digest returns a hash of the block's rows, for a probe. Unfinished writes store it.
func (b *block) digest() string {
	castagnoli := crc32.New(crc32.MakeTable(crc32.Castagnoli))
	fmt.Fprint(castagnoli, b.Rows, b.Dropped, b.Continued)
	var scratch value.Buffer
	size := uint32(0)
	for i := range b.values.Columns {
		c := &b.values.Columns[i]
		fmt.Fprintf(castagnoli, "%q", c.Name)
		for row := range b.Rows {
			v := c.Value(row, &scratch)
			castagnoli.Write(v) // it never fails
			size += uint32(len(v))
		}
	}
	return fmt.Sprintf("%x", binary.BigEndian.AppendUint32(castagnoli.Sum(nil), size))
}
