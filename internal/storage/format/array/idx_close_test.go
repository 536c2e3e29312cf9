package array

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

func TestFailedIDXOpenReturnsNoReader(t *testing.T) {
	name := filepath.Join(t.TempDir(), "a-idx1-ubyte")
	err := os.WriteFile(name, []byte{0, 0, 8, 1, 0, 0, 0, 1, 7}, 0o666)
	if err != nil {
		t.Fatal(err)
	}
	files, err := source.List(t.Context(), name)
	if err != nil {
		t.Fatal(err)
	}
	file := &format.File{File: files[0]}
	a, err := readIDXHeader(t.Context(), file, "label")
	err = errors.Join(err, os.Truncate(name, 6))
	if err != nil {
		t.Fatal(err)
	}
	files, err = source.List(t.Context(), name) // so that the file opens, and only the read fails
	if err != nil {
		t.Fatal(err)
	}
	file.File = files[0]
	if in, err := a.open(t.Context()); in != nil || err == nil {
		t.Errorf("got reader %T and error %v, want only an error", in, err)
	}
}
