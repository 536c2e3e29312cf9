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

// largeArrayLen is the length at which an array dominates the heap. By default, Go lets the heap grow to twice its
// live size, so the process lowers its GC target when it receives an array this long. The extra collections are
// cheap, because the arrays contain no pointers.
const largeArrayLen = 2 << 20

// Array is a potentially large numeric argument, such as the row indices of a selection. Encoding it as JSON would
// take several times the memory of its values, so the Request contains only its ID (Number) and length. Go requests
// the values with an arrayAnswer, and Python sends them as 64-bit numbers in native byte order.
type Array[T int | float64] struct {
	Number, Len int

	values []T
}

// receiveArrays fetches from Python the values of every Array in r and in its nested requests.
func (r *Request) receiveArrays(c callConn) error {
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

func (a *Array[T]) receive(c callConn, fromBits func(uint64) T) error {
	if a == nil {
		return nil
	}
	if a.Len >= largeArrayLen {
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

// takeValues returns the array's values and drops its reference to them, so that they can be garbage collected after
// use. It returns nil if a is nil.
func (a *Array[T]) takeValues() []T {
	if a == nil {
		return nil
	}
	values := a.values
	a.values = nil
	return values
}
