package parquet

import (
	"encoding/binary"
	"errors"
	"io"

	"github.com/parquet-go/bitpack"

	"github.com/shardfeed/shardfeed/internal/storage/format"
)

// indexDecoder decodes the dictionary indices of a data page, which are stored as RLE and bit-packed runs. It decodes
// them in small blocks, so that they stay in the CPU cache.
type indexDecoder struct {
	runs   []byte  // the encoded runs that have not been read yet
	width  int     // the number of bits per index
	left   int     // the number of indices left to decode in the current run
	packed []byte  // the rest of the current bit-packed run, or nil in an RLE run
	value  int32   // the repeated index of the current RLE run
	block  []int32 // the buffer for decoded indices
	ready  []int32 // the decoded indices in block that have not been returned yet
}

// reset prepares x to decode data, the encoded indices of one page, and validates the run lengths.
func (x *indexDecoder) reset(data []byte) error {
	*x = indexDecoder{runs: data[1:], width: int(data[0]), block: format.ReuseOrMake(x.block, 1024)}
	if x.width > 32 {
		return errors.New("malformed Parquet page: dictionary index width exceeds 32 bits")
	}
	return checkRuns(x.runs, x.width)
}

// next returns at least one and at most n indices. They are valid until the next call.
func (x *indexDecoder) next(n int) ([]int32, error) {
	if len(x.ready) == 0 {
		if err := x.decode(); err != nil {
			return nil, err
		}
	}
	n = min(n, len(x.ready))
	next := x.ready[:n]
	x.ready = x.ready[n:]
	return next, nil
}

// decode decodes the next block of indices into x.ready.
func (x *indexDecoder) decode() error {
	if x.width == 0 { // all indices are 0, and some writers omit them
		x.ready = x.block
		clear(x.ready)
		return nil
	}
	for x.left == 0 {
		if len(x.runs) == 0 {
			return io.ErrUnexpectedEOF
		}
		run, size := binary.Uvarint(x.runs) // already validated by checkRuns
		x.runs = x.runs[size:]
		x.left = int(run / 2)
		x.packed = nil
		size = (x.width + 7) / 8
		if run%2 == 1 { // a bit-packed run, counted in groups of 8 values
			size = x.left * x.width
			x.left *= 8
			x.packed = x.runs[:size]
		} else {
			var value [4]byte
			copy(value[:], x.runs[:size])
			x.value = int32(binary.LittleEndian.Uint32(value[:]))
		}
		x.runs = x.runs[size:]
	}
	x.ready = x.block[:min(x.left, len(x.block))]
	x.left -= len(x.ready)
	if x.packed == nil {
		x.ready[0] = x.value
		repeatFirst(x.ready, 1)
		return nil
	}
	size := len(x.ready) / 8 * x.width
	bits := x.packed[:size]
	x.packed = x.packed[size:]
	if cap(bits) < size+bitpack.PaddingInt32 { // Unpack reads past the end of its input
		bits = append(make([]byte, 0, size+bitpack.PaddingInt32), bits...)
	}
	bitpack.Unpack(x.ready, bits[:size+bitpack.PaddingInt32], uint(x.width))
	return nil
}
