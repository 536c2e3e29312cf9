package array

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"
	"unicode/utf8"

	"golang.org/x/text/encoding/charmap"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage/format"
)

// npyHeader is the parsed header of a .npy file.
type npyHeader struct {
	dtype
	shape          []int
	isFortranOrder bool // whether the values are in column-major order
}

func parseNPYHeader(text []byte) (h npyHeader, err error) {
	if !utf8.Valid(text) { // headers are Latin-1 before format version 3
		text, _ = charmap.ISO8859_1.NewDecoder().Bytes(text) // decoding Latin-1 cannot fail
	}
	rest := literalParser(text)
	parsed, err := rest.parseValue(0)
	if err != nil {
		return h, err
	}
	values := map[string]any{}
	for items, _ := parsed.([]any); len(items) >= 2; items = items[2:] {
		key, _ := items[0].(string)
		values[key] = items[1]
	}
	if h.shape, err = parseShape(values["shape"]); err != nil {
		return h, err
	}
	h.isFortranOrder = values["fortran_order"] == "True"
	err = h.addField("", values["descr"], nil)
	if len(h.fields) == 0 || !h.isFortranOrder && values["fortran_order"] != "False" {
		err = errNPYHeader
	}
	return h, err
}

// locateNPYHeader returns the offset and length of the header dict, given the first 12 bytes of a .npy file.
func locateNPYHeader(head []byte) (begin, size int, err error) {
	begin, size = 12, int(binary.LittleEndian.Uint32(head[8:]))
	if head[6] == 1 { // the major format version
		begin, size = 10, int(binary.LittleEndian.Uint16(head[8:]))
	}
	if string(head[:6]) != npyMagic || size < 2 || size > 1<<18 {
		return 0, 0, fmt.Errorf("%w: the file starts with the bytes %x", errNotNPY, head[:12])
	}
	return begin, size, nil
}

// readNPYHeader calls open, parses the .npy header, and returns a description of the array. name becomes the column
// name, and file is used in error messages.
func readNPYHeader(ctx context.Context, file, name string, open func(context.Context) (io.ReadCloser, error)) (a array, err error) {
	fail := func(err error) (array, error) { return a, fmt.Errorf("%s: %w", file, err) }
	in, err := open(ctx)
	if err != nil {
		return a, err
	}
	defer in.Close()
	head, err := format.ReadMost(in, nil, 12)
	if err != nil {
		return fail(format.ExplainEOF(err))
	}
	begin, size, err := locateNPYHeader(head)
	if err != nil {
		return fail(err)
	}
	text, err := format.ReadMost(in, head, begin+size-12)
	if err != nil {
		return fail(format.ExplainEOF(err))
	}
	h, err := parseNPYHeader(text[begin:])
	if err != nil {
		return fail(err)
	}
	a = h.toArray(file, name)
	if a.unsupportedReason != "" {
		return a, nil
	}
	if _, err := batch.NewLayout([]batch.Field{a.Field}, a.rows); err != nil {
		return fail(err)
	}
	a.dataOffset, a.isFortranOrder = begin+size, h.isFortranOrder
	a.open = func(ctx context.Context) (io.ReadCloser, error) {
		in, err := open(ctx)
		if err != nil {
			return nil, err
		}
		if _, err := io.CopyN(io.Discard, in, int64(begin+size)); err != nil {
			return nil, errors.Join(format.ExplainEOF(err), in.Close())
		}
		if h.isFortranOrder {
			if in, err = transpose(in, h.size, h.shape); err != nil {
				return nil, fmt.Errorf("%s: %w", file, err)
			}
		}
		return in, nil
	}
	return a, nil
}

const scalarReason = "the array is a scalar; save an array with one row per sample"

// toArray builds the array description for this header, with the given file and column name. If the array cannot be
// read, the result's unsupportedReason says why.
func (h npyHeader) toArray(file, name string) array {
	a := array{file: file, Field: batch.Field{Name: name, Type: batch.Uint8}}
	switch {
	case h.isPickled():
		a.unsupportedReason = "arrays of pickled Python objects are not supported; save numbers, or save text with x.astype(str)"
	case len(h.shape) == 0:
		a.unsupportedReason = scalarReason
	case cappedByteSize(h.size, h.shape[1:]) == 0:
		a.unsupportedReason = "the rows of the array are empty; remove the array"
	case h.isPlainNumber():
		c := h.fields[0].column(name, h.shape[1:])
		a.rows = h.shape[0]
		a.Field = c.Field
		a.kind = c.Kind
		a.unit = c.Unit
		a.needsByteSwap = h.fields[0].needsByteSwap
	default:
		a.rows = h.shape[0]
		a.Type = batch.Uint8
		a.Shape = slices.Concat(h.shape[1:], []int{h.size})
		a.fields = h.fields
	}
	return a
}
