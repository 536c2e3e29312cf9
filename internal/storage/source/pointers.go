package source

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/base/lazy"
)

// ErrPointer indicates that a file is a pointer of Git LFS or git-annex, whose data has not been downloaded. Reads
// fail with an error that wraps it, instead of returning the pointer's text.
var ErrPointer = fault.MarkUnreadable(errors.New("not the actual data"))

// Size bounds of a pointer file of any kind, in bytes.
const (
	minPointerSize = 24
	maxPointerSize = 1024
)

// pointerKind describes the small text files that a version control tool leaves in place of data.
type pointerKind struct {
	firstBytes             string // the bytes that a pointer can begin with, to avoid running the pattern on most files
	pattern                func() *regexp.Regexp
	minTypical, maxTypical int64 // the range of usual sizes, in bytes
	advice                 string
	tool                   string
}

var (
	// A Git LFS pointer has three lines, including a 64-digit hash. LFS extensions add more lines, but are rare.
	lfsPointer = pointerKind{
		tool:       "Git LFS",
		advice:     "install Git LFS, run git lfs pull in the cloned repository, and use the downloaded files",
		firstBytes: "v",
		pattern:    lazy.Regexp(`^version https://(git-lfs|hawser)\.github\.com/spec/v1\r?\n(ext-.*\n)*oid sha256:[[:xdigit:]]{64}\r?\nsize \d+\s*$`),
		minTypical: 120,
		maxTypical: 150,
	}
	// A git-annex pointer is one line that ends in a key, such as MD5E-s48213--5c1f.tsv. Where symbolic links are not
	// supported, the file contains the link's target instead.
	annexPointer = pointerKind{
		tool:       "git-annex",
		advice:     "run git annex get or datalad get in the cloned repository, and use the downloaded files",
		firstBytes: "/.",
		pattern:    lazy.Regexp(`^(/|(\.\./)*\.git/(\S+/)?)annex/objects/(.+/)?[A-Z][A-Z0-9_]*(-[a-zA-Z]\d+)*--.+\s*$`),
		minTypical: 50,
		maxTypical: 250,
	}
	pointerKinds = []*pointerKind{&lfsPointer, &annexPointer}
)

func (k *pointerKind) err() error {
	return fmt.Errorf("file is a %s pointer, %w; %s", k.tool, ErrPointer, k.advice)
}

// CheckContent returns an error that wraps ErrPointer if content, which must be an entire file, is a pointer.
func CheckContent(content []byte) error {
	if len(content) < minPointerSize || len(content) >= maxPointerSize {
		return nil
	}
	for _, k := range pointerKinds {
		if strings.IndexByte(k.firstBytes, content[0]) >= 0 && k.pattern().Match(content) {
			return k.err()
		}
	}
	return nil
}

// readIfPointerSized returns the content of the file f, which r reads, if it is small enough to be a pointer. It
// returns an error if it is one. The caller can serve its reads from the content, so the check costs no system call.
func readIfPointerSized(r io.ReaderAt, f File) ([]byte, error) {
	if f.Size < minPointerSize || f.Size >= maxPointerSize {
		return nil, nil
	}
	content := make([]byte, f.Size)
	if n, err := r.ReadAt(content, 0); fault.IsStorageFailure(err) {
		return nil, err
	} else if n < len(content) { // the caller's later reads report that the file has changed
		return nil, nil
	}
	if err := CheckContent(content); err != nil {
		return nil, fmt.Errorf("%s: %w", f.Name, err)
	}
	return content, nil
}

// annexLinkTag is the version tag of a File that represents a broken symbolic link into git-annex's object store.
const annexLinkTag = "annex link"

// annexLink reports whether name, whose target does not exist, is a symbolic link into git-annex's object store. If
// so, it returns a File that behaves like a pointer: it is listed, but cannot be opened.
func annexLink(name string) (File, bool) {
	target, err := os.Readlink(name) // the caller then reports a broken link
	if err != nil || !strings.Contains(filepath.ToSlash(target), "/annex/objects/") {
		return File{}, false
	}
	return File{Name: name, Size: int64(len(target)), Tag: annexLinkTag, Root: name}, true
}

func (f *File) isAnnexLink() bool { return f.Tag == annexLinkTag }

func (f File) annexLinkError() error { return fmt.Errorf("%s: %w", f.Name, annexPointer.err()) }

// maxPointerProbes is the maximum number of files that CheckForPointers opens for each kind of pointer.
const maxPointerProbes = 16

// CheckForPointers returns an error if it finds a pointer among files. It opens only files whose size is typical of a
// pointer, and only a sample of those if there are many.
func CheckForPointers(ctx context.Context, files []File) error {
	candidatesByKind := make([][]*File, len(pointerKinds))
	for i := range files {
		f := &files[i]
		if f.isAnnexLink() {
			return f.annexLinkError()
		}
		for k, kind := range pointerKinds {
			if f.Size >= kind.minTypical && f.Size <= kind.maxTypical {
				candidatesByKind[k] = append(candidatesByKind[k], f)
			}
		}
	}
	for _, candidates := range candidatesByKind {
		for i := 0; i < len(candidates); i += 1 + len(candidates)/maxPointerProbes {
			f := *candidates[i]
			r, err := Open(WithPeeking(ctx), f)
			if err == nil {
				_, err = r.ReadAt(make([]byte, f.Size), 0)
				r.Close()
			}
			if errors.Is(err, ErrPointer) { // other errors are reported when the file is read later
				return err
			}
		}
	}
	return nil
}
