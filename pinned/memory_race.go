//go:build race

package pinned

import (
	"errors"
	"fmt"

	"github.com/shardfeed/shardfeed/batch"
)

// allocate returns n bytes of aligned memory for the simulated device. In builds with -race, it uses the Go heap,
// because the race detector ignores memory from mmap.
func allocate(n int) ([]byte, error) {
	if n > 1<<36 {
		return nil, fmt.Errorf("cannot allocate %d bytes: out of memory", n) // make would crash the program
	}
	b := make([]byte, n+batch.Align)
	skip := -address(b) & (batch.Align - 1) // bytes to the next aligned address
	return b[skip : skip+uintptr(n)], nil
}

func lock([]byte) error { return errors.New("cannot page-lock memory in a program built with -race") }
func free([]byte) error { return nil }
