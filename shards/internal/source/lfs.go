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

// ErrLFSPointer indicates that a file is a Git LFS pointer whose data has not been downloaded. Reads fail with this
// error instead of returning the pointer's text.
var ErrPointer = fault.MarkUnreadable(errors.New("file is a Git LFS pointer, not the actual data; " +
	"install Git LFS, run git lfs pull in the cloned repository, and use the downloaded files"))

// Size bounds of a Git LFS pointer file, in bytes. A pointer has three lines, including a 64-digit hash. LFS
// extensions add more lines, but are rare.
const (
	minPointer   = 120
	plainPointer = 150 // the largest size without extensions
	maxPointer   = 1024
)

var pointer = lazy.Regexp(`^version https://(git-lfs|hawser)\.github\.com/spec/v1\r?\n(ext-.*\n)*oid sha256:[[:xdigit:]]{64}\r?\nsize \d+\s*$`)

// CheckContent returns ErrLFSPointer if content, which must be an entire file, is a Git LFS pointer.
func CheckContent(content []byte) error {
	if len(content) < maxPointer && bytes.HasPrefix(content, []byte("version ")) && pointer().Match(content) {
		return ErrPointer
	}
	return nil
}

// checkNotLFSPointer returns an error if the file f, which r reads, is a Git LFS pointer.
func checkOpened(r io.ReaderAt, f File) error {
	if f.Size < minPointer || f.Size >= maxPointer {
		return nil
	}
	content := make([]byte, f.Size)
	n, _ := r.ReadAt(content, 0) // the caller's later reads will report any error
	if CheckContent(content[:n]) != nil {
		return fmt.Errorf("%s: %w", f.Name, ErrPointer)
	}
	return nil
}

// maxPointerProbes is the maximum number of files that CheckForLFSPointers opens.
const sampledPointers = 16

// CheckForLFSPointers returns an error if it finds a Git LFS pointer among files. It opens only files whose size is
// typical of a pointer, and only a sample of those if there are many.
func FindPointer(ctx context.Context, files []File) error {
	small := Filter(files, func(f *File) bool { return f.Size >= minPointer && f.Size <= plainPointer })
	step := 1 + len(small)/sampledPointers
	for i := 0; i < len(small); i += step {
		r, err := Open(Peeking(ctx), small[i])
		if err == nil {
			_, err = r.ReadAt(make([]byte, small[i].Size), 0)
			r.Close()
		}
		if errors.Is(err, ErrPointer) { // other errors are reported when the file is read later
			return err
		}
	}
	return nil
}
