package feed

import (
	"fmt"
	"io"
	"strconv"
	"unsafe"
)

// arrayAnswer asks Python for an array of the Request. Its text is the array's number. Python
// sends the values, with 64 bits each in the byte order of the machine, and waits for another answer.
const arrayAnswer = 3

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
	if err := op.IntArray.receive(c); err != nil {
		return err
	}
	return op.FloatArray.receive(c)
}

func (a *Array[T]) receive(c caller) error {
	if a == nil {
		return nil
	}
	a.values = make([]T, a.Len)
	memory := unsafe.Slice((*byte)(unsafe.Pointer(unsafe.SliceData(a.values))), a.Len*int(unsafe.Sizeof(T(0))))
	c.send(arrayAnswer, []byte(strconv.Itoa(a.Number)))
	if _, err := io.ReadFull(c.socket, memory); err != nil {
		return fmt.Errorf("feed: receive an array of %d values: %w", a.Len, err)
	}
	return nil
}
