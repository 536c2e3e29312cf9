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
var ErrLFSPointer = fault.MarkUnreadable(errors.New("file is a Git LFS pointer, not the actual data; " +
	"install Git LFS, run git lfs pull in the cloned repository, and use the downloaded files"))

// Size bounds of a Git LFS pointer file, in bytes. A pointer has three lines, including a 64-digit hash. LFS
// extensions add more lines, but are rare.
const (
	minPointerSize      = 120
	maxPlainPointerSize = 150 // the largest size without extensions
	maxPointerSize      = 1024
)

var lfsPointerPattern = lazy.Regexp(`^version https://(git-lfs|hawser)\.github\.com/spec/v1\r?\n(ext-.*\n)*oid sha256:[[:xdigit:]]{64}\r?\nsize \d+\s*$`)

// CheckContent returns ErrLFSPointer if content, which must be an entire file, is a Git LFS pointer.
func CheckContent(content []byte) error {
	if len(content) < maxPointerSize && bytes.HasPrefix(content, []byte("version ")) && lfsPointerPattern().Match(content) {
		return ErrLFSPointer
	}
	return nil
}

// checkNotLFSPointer returns an error if the file f, which r reads, is a Git LFS pointer.
func checkNotLFSPointer(r io.ReaderAt, f File) error {
	if f.Size < minPointerSize || f.Size >= maxPointerSize {
		return nil
	}
	content := make([]byte, f.Size)
	n, _ := r.ReadAt(content, 0) // the caller's later reads will report any error
	if CheckContent(content[:n]) != nil {
		return fmt.Errorf("%s: %w", f.Name, ErrLFSPointer)
	}
	return nil
}

// maxPointerProbes is the maximum number of files that CheckForLFSPointers opens.
const maxPointerProbes = 16

// CheckForLFSPointers returns an error if it finds a Git LFS pointer among files. It opens only files whose size is
// typical of a pointer, and only a sample of those if there are many.
func CheckForLFSPointers(ctx context.Context, files []File) error {
	small := Filter(files, func(f *File) bool { return f.Size >= minPointerSize && f.Size <= maxPlainPointerSize })
	step := 1 + len(small)/maxPointerProbes
	for i := 0; i < len(small); i += step {
		r, err := Open(WithPeeking(ctx), small[i])
		if err == nil {
			_, err = r.ReadAt(make([]byte, small[i].Size), 0)
			r.Close()
		}
		if errors.Is(err, ErrLFSPointer) { // other errors are reported when the file is read later
			return err
		}
	}
	return nil
}
