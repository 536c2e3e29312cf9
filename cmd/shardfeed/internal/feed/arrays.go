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

// arrayAnswer asks Python for an array of the Request. Its text is the array's number. Python
// sends the values, with 64 bits each in the byte order of the machine, and waits for another answer.
const arrayAnswer = 3

// largeArray is the length from which an array is most of the heap. By default, the heap would then
// grow by as much garbage again. Collecting sooner is cheap, since arrays have no pointers.
const largeArray = 2 << 20

// Array is an argument that may have a value for each row. JSON has only its number and length,
// since text would take several times the memory of the values.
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
			return fmt.Errorf("feed: receive an array of %d values: %w", a.Len, err)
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
