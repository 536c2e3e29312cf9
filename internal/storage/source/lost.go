package source

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"path"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/storage/source/internal/glob"
	"github.com/shardfeed/shardfeed/internal/storage/source/internal/remote"
	"github.com/shardfeed/shardfeed/internal/storage/source/web"
)

// A file is "lost" if the storage reports that it doesn't exist, while another file of the dataset still does. A
// missing bucket, an unmounted directory or a proxy that returns 404 for everything therefore doesn't count as a
// loss.

// notFoundError indicates that an expected file does not exist, and records which file it is.
type notFoundError struct {
	error
	file File
}

func (e notFoundError) Unwrap() error { return e.error }

// wrapError prefixes a request error with the name of f. If the server reported that the file does not exist, the
// result is a notFoundError.
func (f File) wrapError(err error) error {
	err = fmt.Errorf("%s: %w", f.Name, err)
	if r, ok := errors.AsType[*remote.StatusError](err); ok && errors.Is(r, fs.ErrNotExist) {
		return notFoundError{err, f}
	}
	return err
}

// MissingFile reports whether the read error err means that a file does not exist, and returns that file. For a local
// file, only Name is set.
func MissingFile(err error) (f File, ok bool) {
	if e, ok := errors.AsType[notFoundError](err); ok {
		return e.file, true
	}
	if e, ok := errors.AsType[*fs.PathError](err); ok && errors.Is(e, fs.ErrNotExist) {
		return File{Name: e.Path}, true
	}
	return File{}, false
}

// FilesToProbe chooses which of a dataset's n files to check when file i is missing, to find out whether the storage
// still works. It returns the numbers of the neighbors of file i, followed by an evenly spaced sample.
func FilesToProbe(i, n int) (numbers []int) {
	const sampleSize = 32
	candidates := []int{i + 1, i - 1}
	for k := range sampleSize {
		candidates = append(candidates, k*n/sampleSize)
	}
	for _, k := range candidates {
		if k < 0 || k >= n {
			continue
		}
		if k != i && !slices.Contains(numbers, k) {
			numbers = append(numbers, k)
		}
	}
	return numbers
}

// ConfirmLost returns nil if f is really gone, and an error if its absence may be due to a storage problem. It
// distinguishes the two cases by looking for probes, which are other files of the same dataset.
func ConfirmLost(ctx context.Context, f File, probes []File) error {
	folder := slashpath.Dir(f.Name)
	isSibling := func(other File) bool { return other.Name != f.Name && slashpath.Dir(other.Name) == folder }
	if !IsRemote(f.Name) && slices.ContainsFunc(probes, isSibling) && isEmptyDir(folder) {
		return fmt.Errorf("directory %s is missing or empty; check that it is mounted", folder)
	}
	for _, other := range probes {
		err := checkExists(ctx, other)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil {
			return fmt.Errorf("the storage may be unavailable: a second dataset file, %s, also cannot be accessed: %v", other.Name, err)
		}
		if err := checkExists(ctx, f); !errors.Is(err, fs.ErrNotExist) { // the storage may have just recovered
			return errors.New("the storage may have been temporarily unavailable; try again")
		}
		return nil
	}
	return errNoneFound
}

var errNoneFound = errors.New("no other file of the dataset was found either; " +
	"check that the bucket, server or mount is available")

// isEmptyDir reports whether a directory is empty or unreadable.
func isEmptyDir(folder string) bool {
	dir, err := os.Open(folder)
	if err != nil {
		return true
	}
	defer dir.Close()
	_, err = dir.Readdirnames(1)
	return err != nil
}

// checkExists returns nil if a file named f.Name exists in the storage, even if its content has changed.
func checkExists(ctx context.Context, f File) error {
	if f.Absent() {
		return fs.ErrNotExist
	}
	if !IsRemote(f.Name) {
		_, err := os.Stat(f.Name)
		return err
	}
	p, err := backendOf(f.Name)
	if err != nil {
		return err
	}
	err = remote.Try(ctx, f.Name, remote.Tries, func(ctx context.Context) error {
		resp, err := p.(remote.Server).Request(ctx, http.MethodHead, f.toRemote(), 0, 0)
		if remote.IsRejected(err) && !errors.Is(err, fs.ErrNotExist) { // some servers don't allow HEAD
			resp, err = p.(remote.Server).Request(ctx, http.MethodGet, f.toRemote(), 0, 1)
		}
		if err == nil {
			resp.Body.Close()
		}
		return remote.MarkMaybeSpurious(err)
	})
	if errors.Is(err, remote.ErrChanged) {
		return nil
	}
	return err
}

// placeholderTag is the version tag of a File that represents a missing file.
const placeholderTag = "absent"

// NewPlaceholder returns a File that represents a missing file with the given name and size, in the same directory as
// sibling. Opening it fails with an error that MissingFile recognizes.
func NewPlaceholder(sibling File, name string, size int64) File {
	dir := strings.TrimSuffix(sibling.Name, path.Base(sibling.Name))
	f := sibling // keep the address and commit, which Sibling needs
	f.Name = dir + name
	f.Size = size
	f.Tag = placeholderTag
	f.isPlaceholder = true
	return f
}

// Absent reports whether f is a placeholder for a missing file, created by NewPlaceholder.
func (f File) Absent() bool { return f.isPlaceholder }

// placeholderError returns the "file does not exist" error for an attempt to open the placeholder f.
func (f File) placeholderError() error {
	return notFoundError{fmt.Errorf("%s: %w", f.Name, fs.ErrNotExist), f}
}

// LostHandlers holds the callbacks that ListAll calls when it skips a file. If the callback for a missing file is nil,
// ListAll fails instead of skipping.
type LostHandlers struct {
	Named   func(name string, err error) // called for a missing file in a brace expansion, unless all are missing
	Link    func(name string, err error) // called for a broken symbolic link, possibly concurrently
	Clutter func(skipped []File)         // called once, with the files that are clutter
	Unclean func(skipped []File)         // called at most once, with keys such as a//b; if nil, they cause a warning
}

// looksLikeFile reports whether name appears to refer to a single file: it is either a web URL, or has an extension
// and no wildcards.
func looksLikeFile(name string) bool {
	return web.IsURL(name) || !glob.IsPattern(name) && path.Ext(name) != ""
}

// listedName returns the File.Name that List would use for a path or URL. For a web URL, it omits any secrets.
func listedName(name string) string {
	if web.IsURL(name) {
		return web.Name(name)
	}
	return name
}
