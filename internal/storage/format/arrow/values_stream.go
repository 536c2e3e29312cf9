package arrow

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/apache/arrow/go/v15/arrow"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
	"github.com/shardfeed/shardfeed/internal/value"
	"github.com/shardfeed/shardfeed/internal/value/coltype"
)

// ReadWhole reads the given number of rows from an Arrow stream written by shardfeed's Go or Python code, without
// flattening nested columns. It calls use with each block and the declared column types. If rows is 0, it calls use
// once with no columns. name identifies the stream in error messages.
func ReadWhole(name string, in io.Reader, rows int, use func([]format.Column, []coltype.Type) error) error {
	n := File{File: new(format.File), Rows: []int{rows}, Whole: ipcfile.Whole{All: true}, ImageNames: true}
	n.Name = name
	message, err := readSchemaMessage(in)
	if err != nil {
		return n.Err(err)
	}
	hints, err := ipcfile.ReadSchema(message, nil)
	if err == nil {
		message, n.unsupported, err = ipcfile.WithOldTypes(message)
	}
	if err != nil {
		return n.Err(err)
	}
	for name, m := range hints.Meanings() {
		if m.Bool && !m.List && !m.Member { // if it were not flattened, an empty array would lose its shape
			n.Whole.Flat = append(n.Whole.Flat, name)
		}
	}
	schema, err := Schema(message)
	if err == nil {
		schema = nameColumns(schema, hints)
		n.columns, err = n.flatten(schema, hints)
	}
	if err != nil {
		return n.Err(err)
	}
	declared, err := n.declaredTypes(schema, hints)
	if err != nil {
		return n.Err(err)
	}
	if rows == 0 {
		return use(nil, declared)
	}
	done := errors.New("done")
	err = n.readRecords(io.MultiReader(bytes.NewReader(message), in), func(arrays []arrow.Array, row int) error {
		columns, err := readColumns(n.columns, arrays, nil, make([]columnBuffers, len(n.columns)))
		if err != nil {
			return n.ErrInRow(err, row)
		}
		for i, c := range columns {
			if c.Kind == ipcfile.Number && c.Type == batch.Uint8 && slices.Contains(n.Whole.Flat, c.Name) {
				columns[i].Kind = ipcfile.Bool
			}
			if c.Fault != "" {
				return errors.New(c.Fault)
			}
		}
		if err := use(columns, declared); err != nil || row+arrays[0].Len() < rows {
			return err
		}
		return done // a footer may follow
	})
	if err == done {
		return nil
	}
	return err
}

// readSchemaMessage reads the first message of an IPC stream, which contains the schema.
func readSchemaMessage(in io.Reader) ([]byte, error) {
	var message bytes.Buffer
	_, err := io.CopyN(&message, in, 8) // the continuation marker and the length
	if err == nil {
		_, err = io.CopyN(&message, in, int64(binary.LittleEndian.Uint32(message.Bytes()[4:])))
	}
	if err != nil {
		return nil, fmt.Errorf("failed to read the Arrow schema: %w", err)
	}
	return message.Bytes(), nil
}

// NewValueEncoder returns a function that encodes one element of an array for field i of schema. The encoded value is
// the same as if the row were read from a shard file with that schema.
func NewValueEncoder(schema *arrow.Schema, i int) (func(to *value.Buffer, a arrow.Array, row int), error) {
	features, _ := schema.Metadata().GetValue("huggingface")
	hints, err := ipcfile.ReadSchema(nil, []byte(features))
	if err != nil {
		return nil, err
	}
	field := schema.Field(i)
	e, err := newEncoder(hints, field.Name, field, field)
	if err != nil {
		return nil, err
	}
	e.applyMeaning(e.meaning)
	return member{meaning: e.meaning, encoder: e}.add, nil
}
