package source

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/base/lazy"
)

// ErrPointer is wrapped by the errors for a file that Git LFS hasn't downloaded. No read returns
// the text of such a file.
var ErrPointer = fault.MarkUnreadable(errors.New("file is a Git LFS pointer, not the actual data; " +
	"install Git LFS, run git lfs pull in the cloned repository, and use the downloaded files"))

// A pointer has three lines, with a hash of 64 digits. Extensions add lines, and are rare.
const (
	minPointer   = 120
	plainPointer = 150 // the largest size without extensions
	maxPointer   = 1024
)

var pointer = lazy.Regexp(`^version https://(git-lfs|hawser)\.github\.com/spec/v1\r?\n(ext-.*\n)*oid sha256:[[:xdigit:]]{64}\r?\nsize \d+\s*$`)

// CheckContent returns ErrPointer if all bytes of a file are a pointer.
func CheckContent(content []byte) error {
	if len(content) < maxPointer && bytes.HasPrefix(content, []byte("version ")) && pointer().Match(content) {
		return ErrPointer
	}
	return nil
}

// checkOpened fails if an open file is a pointer.
func checkOpened(r io.ReaderAt, f File) error {
	if f.Size < minPointer || f.Size >= maxPointer {
		return nil
	}
	content := make([]byte, f.Size)
	n, _ := r.ReadAt(content, 0) // the caller's reads return the error
	if CheckContent(content[:n]) != nil {
		return fmt.Errorf("%s: %w", f.Name, ErrPointer)
	}
	return nil
}

// sampledPointers limits the files that FindPointer opens.
const sampledPointers = 16

// FindPointer fails if it finds a pointer among some files. It opens only files with the size of a
// pointer, and only a sample if these are many.
func FindPointer(ctx context.Context, files []File) error {
	small := Filter(files, func(f *File) bool { return f.Size >= minPointer && f.Size <= plainPointer })
	step := 1 + len(small)/sampledPointers
	for i := 0; i < len(small); i += step {
		r, err := Open(Peeking(ctx), small[i])
		if err == nil {
			_, err = r.ReadAt(make([]byte, small[i].Size), 0)
			r.Close()
		}
		if errors.Is(err, ErrPointer) { // reading the file reports other errors
			return err
		}
	}
	return nil
}
