package parquet

import (
	"encoding/binary"
	"errors"
	"io"

	"github.com/parquet-go/bitpack"

	"github.com/shardfeed/shardfeed/shards/internal/format"
)

// indices reads the indices of values in a dictionary. It decodes some at a time, so that they
// stay in the CPU's cache.
type indices struct {
	runs   []byte // that were not read yet
	width  int    // of an index, in bits
	left   int    // the number of indices in the current run
	packed []byte // its indices, if each has bits of its own
	value  int32  // its indices, if all are the same
	block  []int32
	ready  []int32 // in block
}

// start begins with the indices of a page.
func (x *indices) start(data []byte) error {
	*x = indices{runs: data[1:], width: int(data[0]), block: format.Sized(x.block, 1024)}
	if x.width > 32 {
		return errors.New("malformed Parquet page: dictionary index width exceeds 32 bits")
	}
	return checkRuns(x.runs, x.width)
}

// next returns the next indices, from 1 to n.
func (x *indices) next(n int) ([]int32, error) {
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

// decode decodes some indices.
func (x *indices) decode() error {
	if x.width == 0 { // all are 0, and some writers leave them out
		x.ready = x.block
		clear(x.ready)
		return nil
	}
	for x.left == 0 {
		if len(x.runs) == 0 {
			return io.ErrUnexpectedEOF
		}
		run, size := binary.Uvarint(x.runs) // checkRuns has seen it
		x.runs = x.runs[size:]
		x.left = int(run / 2)
		x.packed = nil
		size = (x.width + 7) / 8
		if run%2 == 1 { // groups of 8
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
	if cap(bits) < size+bitpack.PaddingInt32 { // Unpack reads too much
		bits = append(make([]byte, 0, size+bitpack.PaddingInt32), bits...)
	}
	bitpack.Unpack(x.ready, bits[:size+bitpack.PaddingInt32], uint(x.width))
	return nil
}
