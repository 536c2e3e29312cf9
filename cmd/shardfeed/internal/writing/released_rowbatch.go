package writing

import (
	"bufio"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"io"
	"math"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/value"
)

// A rowBatch is some rows from Python. It is sent as a line of JSON with these fields, and then the data of each
// column: its null flags if it has any, its offsets if it is ragged, and its values.
//
// Python sends the traits of the columns in a separate line before that. It hashes the rest for its probes, and
// those hashes must equal the ones that earlier releases have stored, which had no traits.
type rowBatch struct {
	sourceRows
	Columns []column `json:"columns"`
	// Probe, if set, replaces the part's probe. Such a batch has no rows.
	Probe json.RawMessage `json:"probe,omitempty"`

	Data []batch.Column    `json:"-"`
	null map[string][]bool // for each column with None values, which rows are None
}

func (b rowBatch) totals() totals {
	t := b.counts()
	t.Bytes = b.bytes(b.Rows)
	t.Columns = b.Columns
	return t
}

// readRowBatch reads the next batch.
func readRowBatch(in *bufio.Reader) (b rowBatch, err error) {
	var first struct {
		*rowBatch
		Traits []traits `json:"traits"`
	}
	first.rowBatch = &b
	err = readLine(in, &first)
	if err == nil && first.Traits != nil {
		err = readLine(in, &b)
	}
	if err != nil {
		return b, err
	}
	for i := range min(len(first.Traits), len(b.Columns)) {
		b.Columns[i].traits = first.Traits[i]
	}
	b.null = map[string][]bool{}
	for i, f := range b.Columns {
		c := batch.Column{Field: f.Field, Rows: b.Rows}
		if f.Nulls {
			b.null[f.Name] = make([]bool, b.Rows)
			if err := binary.Read(in, binary.NativeEndian, b.null[f.Name]); err != nil {
				return b, fmt.Errorf("%w: %w", errIncomplete, err)
			}
		}
		size := b.Rows * f.RowBytes()
		if f.Ragged() {
			c.Offsets = make([]int32, b.Rows+1)
			if err := binary.Read(in, binary.NativeEndian, c.Offsets); err != nil {
				return b, fmt.Errorf("%w: %w", errIncomplete, err)
			}
			size = int(c.Offsets[b.Rows]) * f.Item().RowBytes()
		}
		if size < 0 || size > math.MaxInt32 {
			return b, fmt.Errorf("column %s is too large (%d bytes in a batch of %d rows); "+
				"the maximum row size is 1 GiB", f.Name, size, b.Rows)
		}
		c.Data = make([]byte, size)
		if _, err := io.ReadFull(in, c.Data); err != nil {
			return b, fmt.Errorf("%w: %w", errIncomplete, err)
		}
		b.Data = append(b.Data, c)
		b.Columns[i].Empty = size == 0 && f.Kind == ""
		b.Columns[i].Large = firstLarge(c)
		b.Columns[i].Negative = f.Holds != "" && hasNegative(c)
	}
	return b, nil
}

// appendTo appends what readRowBatch reads.
func (b rowBatch) appendTo(out []byte) ([]byte, error) {
	line, err := json.Marshal(b)
	out = append(append(out, line...), '\n')
	for _, c := range b.Data {
		if null := b.null[c.Name]; null != nil {
			out, _ = binary.Append(out, binary.NativeEndian, null) // booleans can't fail
		}
		for _, offset := range c.Offsets {
			out = binary.NativeEndian.AppendUint32(out, uint32(offset))
		}
		out = append(out, c.Data...)
	}
	return out, err
}

// bytes returns the size of the values in the first rows.
func (b rowBatch) bytes(rows int) (n int) {
	for _, c := range b.Data {
		n += bytesBefore(c, rows)
	}
	return n
}

// firstValue returns the first row in which a key isn't None.
func (b rowBatch) firstValue(key string) int {
	null, ok := b.null[key+value.ExactSuffix]
	if !ok {
		null = b.null[key]
	}
	return max(0, slices.Index(null, false))
}

func bytesBefore(c batch.Column, row int) int {
	if c.Ragged() {
		return int(c.Offsets[row]) * c.Item().RowBytes()
	}
	return row * c.RowBytes()
}

// split returns the first n rows, and the others.
func (b rowBatch) split(n int) (head, tail rowBatch) {
	if n == b.Rows {
		return b, rowBatch{}
	}
	head.sourceRows, tail.sourceRows = b.splitAt(n)
	head.Columns, tail.Columns = b.Columns, b.Columns
	head.null, tail.null = map[string][]bool{}, map[string][]bool{}
	for name, null := range b.null {
		head.null[name], tail.null[name] = null[:n], null[n:]
	}
	for _, c := range b.Data {
		at := bytesBefore(c, n)
		h, t := batch.Column{Field: c.Field, Rows: n, Data: c.Data[:at]}, batch.Column{Field: c.Field, Rows: tail.Rows, Data: c.Data[at:]}
		if c.Ragged() {
			h.Offsets, t.Offsets = c.Offsets[:n+1], minus(c.Offsets[n:], c.Offsets[n])
		}
		head.Data, tail.Data = append(head.Data, h), append(tail.Data, t)
	}
	return head, tail
}
