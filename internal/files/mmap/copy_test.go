package mmap

import (
	"bytes"
	"errors"
	"io"
	"runtime"
	"testing"
)

// Closing a File created by Fill, even twice, and reusing its memory does not corrupt other open Files.
func TestCloseDoesNotCorruptOtherInMemoryFiles(t *testing.T) {
	var open []*File
	var want [][]byte
	for i, size := range []int{5000, 5000, 4000, 1, 5100, 70_000, 70_000} {
		content := bytes.Repeat([]byte{byte(i + 1)}, size)
		for keep := range 2 {
			f, err := Fill(len(content), func(w io.Writer) error { _, err := w.Write(content); return err })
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

func TestFillToleratesWrongSizeEstimate(t *testing.T) {
	piece := bytes.Repeat([]byte("0123456789"), 100)
	for _, estimate := range []int{1, 4_500, 1 << 20} {
		f, err := Fill(estimate, func(w io.Writer) (err error) {
			for range 9 {
				_, err = w.Write(piece)
			}
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
		if !bytes.Equal(f.Bytes(), bytes.Repeat(piece, 9)) {
			t.Errorf("with an estimate of %d, the file has %d bytes that differ from the written ones", estimate, len(f.Bytes()))
		}
		f.Close()
	}
}
