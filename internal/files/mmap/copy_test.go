package mmap

import (
	"bytes"
	"errors"
	"runtime"
	"testing"
)

// Closing a copy, twice even, and reusing its memory changes no other copy.
func TestCopy(t *testing.T) {
	var open []*File
	var want [][]byte
	for i, size := range []int{5000, 5000, 4000, 1, 5100, 70_000, 70_000} {
		content := bytes.Repeat([]byte{byte(i + 1)}, size)
		for keep := range 2 {
			f, err := Copy(content)
			if err != nil {
				t.Fatal(err)
			}
			if keep == 1 {
				open, want = append(open, f), append(want, content)
			} else if err := errors.Join(f.Close(), f.Close()); err != nil || f.Bytes() != nil {
				t.Errorf("after Close: %v, and %d bytes", err, len(f.Bytes()))
			}
		}
	}
	runtime.GC()
	for i, f := range open {
		if !bytes.Equal(f.Bytes(), want[i]) {
			t.Errorf("copy %d has changed", i)
		}
		f.Close()
	}
}
