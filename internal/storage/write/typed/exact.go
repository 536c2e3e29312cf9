package typed

import (
	"bytes"

	"github.com/apache/arrow/go/v15/arrow"
	"github.com/apache/arrow/go/v15/arrow/array"

	"github.com/shardfeed/shardfeed/internal/value"
)

// exactEncoder builds the "exact" column that preserves values which a field's Arrow type cannot represent. It
// detects them by converting each value to Arrow and reading it back with the shard reader.
type exactEncoder struct {
	roundTrip *builder // converts the values to the field's Arrow type
	read      func(to *value.Buffer, a arrow.Array, row int)
}

// encodeRows appends one entry to dst for each row of c in [first, end). The entry is the original value as tagged
// JSON if a round trip through Arrow changes the value, and is empty otherwise.
func (x *exactEncoder) encodeRows(dst *builder, c *Column, first, end int) error {
	if err := x.roundTrip.setRows(c, first, end); err != nil {
		return err
	}
	stored := array.MakeFromData(x.roundTrip.arrayData())
	var scratch, readBack value.Buffer
	var text []byte
	for row := first; row < end; row++ {
		readBack = readBack[:0]
		x.read(&readBack, stored, row-first)
		known := value.References{}
		known.Add(c.Name, value.Blobs(readBack))
		var err error
		if text, err = value.AppendTagged(text[:0], readBack, known); err != nil {
			return err
		}
		begin := len(dst.data)
		if dst.data, err = value.AppendTagged(dst.data, x.originalValue(c, row, &scratch), known); err != nil {
			return err
		}
		if bytes.Equal(dst.data[begin:], text) {
			dst.data = dst.data[:begin]
		}
		if err := dst.finishValue(false); err != nil {
			return err
		}
	}
	return nil
}

// originalValue returns the encoded value that the given row of c must have when it is read back. It is like c.Value,
// but encodes the rows of a tensor column as tensors, because a list would lose the shape of an empty tensor.
func (x *exactEncoder) originalValue(c *Column, row int, scratch *value.Buffer) []byte {
	cell := c.Cell(row)
	if cell.Piece < 0 || !x.roundTrip.field.Meaning.Tensor {
		return c.Value(row, scratch)
	}
	p := &c.Pieces[cell.Piece]
	if !p.hasNumbers() || p.NullValues != nil || p.isNull(int(cell.Row)) {
		return c.Value(row, scratch)
	}
	*scratch = (*scratch)[:0]
	scratch.Row(p.rowAsArray(int(cell.Row)), p.Kind, 0, nil)
	return *scratch
}
