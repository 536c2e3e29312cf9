package feed

import (
	"encoding/binary"
	"fmt"
	"io"
	"math"
	"runtime/debug"
	"slices"
	"strconv"
)

// largeArray is the length from which an array is most of the heap. By default, Go lets the heap grow to
// twice its live size, so the process then collects sooner. That is cheap, since arrays have no pointers.
const largeArray = 2 << 20

// Array is an argument that may have a value for each row, such as the indices of a selection. As text, it
// would take several times the memory of its values, so the Request has only its number and length. Go asks
// for the values with an arrayAnswer, and Python sends them with 64 bits each, in the machine's byte order.
type Array[T int | float64] struct {
	Number, Len int

	values []T
}

// receiveArrays gets the values of all arrays in the request from Python.
func (r *Request) receiveArrays(c caller) error {
	op := r.Operation
	if op == nil {
		return nil
	}
	for i := range op.Of {
		if err := op.Of[i].receiveArrays(c); err != nil {
			return err
		}
	}
	if err := op.Integers.receive(c, func(bits uint64) int { return int(bits) }); err != nil {
		return err
	}
	return op.Floats.receive(c, math.Float64frombits)
}

func (a *Array[T]) receive(c caller, fromBits func(uint64) T) error {
	if a == nil {
		return nil
	}
	if a.Len >= largeArray {
		debug.SetGCPercent(25)
	}
	a.values = make([]T, a.Len)
	c.send(arrayAnswer, []byte(strconv.Itoa(a.Number)))
	buffer := make([]byte, 1<<16)
	for some := range slices.Chunk(a.values, len(buffer)/8) {
		if _, err := io.ReadFull(c.socket, buffer[:8*len(some)]); err != nil {
			return fmt.Errorf("feed: failed to receive an array of %d values from the Python process: %w", a.Len, err)
		}
		for i := range some {
			some[i] = fromBits(binary.NativeEndian.Uint64(buffer[8*i:]))
		}
	}
	return nil
}

// take returns the values, or nil for a nil array. The request no longer keeps them in memory.
func (a *Array[T]) take() []T {
	if a == nil {
		return nil
	}
	values := a.values
	a.values = nil
	return values
}
