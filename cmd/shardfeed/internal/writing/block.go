package writing

import (
	"bufio"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/value"
)

// A block is some rows. It is sent as a line of JSON, and then the data of its columns. In a
// ragged column the offsets come before the values, as in a batch.Column. Python sends the
// traits of the columns in a line before, which the hashes of its probes leave out.
type block struct {
	Rows    int      `json:"rows"`
	Columns []column `json:"columns"`
	// Dropped has the rows of the source that gave no row, as places among the block's rows and themselves.
	Dropped []int `json:"dropped,omitempty"`
	// Continued has the rows after which the same row of the source gave another.
	Continued []int `json:"continued,omitempty"`
	// Probe replaces the part's probe: see status.Probes.
	Probe json.RawMessage `json:"probe,omitempty"`

	Data []batch.Column    `json:"-"`
	null map[string][]bool // of the columns that have None
}

// errIncomplete says that Python has failed, or was killed.
var errIncomplete = errors.New("the input is incomplete")

// readLine reads a line of JSON.
func readLine(in *bufio.Reader, v any) error {
	line, err := in.ReadBytes('\n')
	if err != nil {
		return fmt.Errorf("%w: %w", errIncomplete, err)
	}
	return json.Unmarshal(line, v)
}

// readBlock reads the next block.
func readBlock(in *bufio.Reader) (b block, err error) {
	var first struct {
		*block
		Traits []traits `json:"traits"`
	}
	first.block = &b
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
			return b, fmt.Errorf("column %s has %d bytes in a block of %d rows: rows can have 1 GiB", f.Name, size, b.Rows)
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

// appendTo appends what readBlock reads.
func (b block) appendTo(out []byte) ([]byte, error) {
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
func (b block) bytes(rows int) (n int) {
	for _, c := range b.Data {
		n += bytesBefore(c, rows)
	}
	return n
}

// firstValue returns the first row in which a key isn't None.
func (b block) firstValue(key string) int {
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

// cut returns the first n rows, and the others.
func (b block) cut(n int) (head, tail block) {
	if n == b.Rows {
		return b, block{}
	}
	place, continued := b.place(n), b.continuedBefore(n)
	head = block{Rows: n, Columns: b.Columns, Dropped: b.Dropped[:place-n], Continued: b.Continued[:continued]}
	tail = block{Rows: b.Rows - n, Columns: b.Columns, Dropped: minus(b.Dropped[place-n:], place), Continued: minus(b.Continued[continued:], n)}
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

func minus[T int | int32](values []T, n T) []T {
	values = slices.Clone(values)
	for i := range values {
		values[i] -= n
	}
	return values
}
