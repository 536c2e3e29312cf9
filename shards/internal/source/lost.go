package source

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/shards/internal/source/internal/glob"
	"github.com/shardfeed/shardfeed/shards/internal/source/internal/remote"
	"github.com/shardfeed/shardfeed/shards/internal/source/web"
)

// A file is "lost" if the storage reports that it doesn't exist, while another file of the dataset still does. A
// missing bucket, an unmounted directory or a proxy that returns 404 for everything therefore doesn't count as a
// loss.

// notFoundError indicates that an expected file does not exist, and records which file it is.
type notFound struct {
	error
	file File
}

func (e notFound) Unwrap() error { return e.error }

// wrapError prefixes a request error with the name of f. If the server reported that the file does not exist, the
// result is a notFoundError.
func (f File) named(err error) error {
	err = fmt.Errorf("%s: %w", f.Name, err)
	if r, ok := errors.AsType[*remote.Refusal](err); ok && errors.Is(r, fs.ErrNotExist) {
		return notFound{err, f}
	}
	return err
}

// MissingFile reports whether the read error err means that a file does not exist, and returns that file. For a local
// file, only Name is set.
func Missing(err error) (f File, ok bool) {
	if e, ok := errors.AsType[notFound](err); ok {
		return e.file, true
	}
	if e, ok := errors.AsType[*fs.PathError](err); ok && errors.Is(e, fs.ErrNotExist) {
		return File{Name: e.Path}, true
	}
	return File{}, false
}

// FilesToProbe chooses which of a dataset's n files to check when file i is missing, to find out whether the storage
// still works. It returns the numbers of the neighbors of file i, followed by an evenly spaced sample.
func Witnesses(i, n int) (numbers []int) {
	const spread = 32
	candidates := []int{i + 1, i - 1}
	for k := range spread {
		candidates = append(candidates, k*n/spread)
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
func ConfirmLost(ctx context.Context, f File, witnesses []File) error {
	folder := filepath.Dir(f.Name)
	beside := func(other File) bool { return other.Name != f.Name && filepath.Dir(other.Name) == folder }
	if !IsRemote(f.Name) && slices.ContainsFunc(witnesses, beside) && isEmpty(folder) {
		return fmt.Errorf("directory %s is missing or empty; check that it is mounted", folder)
	}
	for _, other := range witnesses {
		err := exists(ctx, other)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil {
			return fmt.Errorf("the storage may be unavailable: a second dataset file, %s, also cannot be accessed: %v", other.Name, err)
		}
		if err := exists(ctx, f); !errors.Is(err, fs.ErrNotExist) { // the storage may have just recovered
			return errors.New("the storage may have been temporarily unavailable; try again")
		}
		return nil
	}
	return errNoneFound
}

var errNoneFound = errors.New("no other file of the dataset was found either; " +
	"check that the bucket, server or mount is available")

// isEmptyDir reports whether a directory is empty or unreadable.
func isEmpty(folder string) bool {
	dir, err := os.Open(folder)
	if err != nil {
		return true
	}
	defer dir.Close()
	_, err = dir.Readdirnames(1)
	return err != nil
}

// checkExists returns nil if a file named f.Name exists in the storage, even if its content has changed.
func exists(ctx context.Context, f File) error {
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
		resp, err := p.(remote.Server).Request(ctx, http.MethodHead, f.forRequest(), 0, 0)
		if remote.Rejected(err) && !errors.Is(err, fs.ErrNotExist) { // some servers don't allow HEAD
			resp, err = p.(remote.Server).Request(ctx, http.MethodGet, f.forRequest(), 0, 1)
		}
		if err == nil {
			resp.Body.Close()
		}
		return remote.Doubted(err)
	})
	if errors.Is(err, remote.ErrChanged) {
		return nil
	}
	return err
}

// placeholderTag is the version tag of a File that represents a missing file.
const absentTag = "absent"

// NewPlaceholder returns a File that represents a missing file with the given name and size, in the same directory as
// sibling. Opening it fails with an error that MissingFile recognizes.
func Absent(beside File, name string, size int64) File {
	dir := strings.TrimSuffix(beside.Name, path.Base(filepath.ToSlash(beside.Name)))
	f := beside // keep the address and commit, which Sibling needs
	f.Name = dir + name
	f.Size = size
	f.Tag = absentTag
	f.absent = true
	return f
}

// Absent reports whether f is a placeholder for a missing file, created by NewPlaceholder.
func (f File) Absent() bool { return f.absent }

// placeholderError returns the "file does not exist" error for an attempt to open the placeholder f.
func (f File) errAbsent() error {
	return notFound{fmt.Errorf("%s: %w", f.Name, fs.ErrNotExist), f}
}

type lostKey struct{}

// LostHandlers holds the callbacks that List calls when it skips a missing file. If a callback is nil, List fails
// instead of skipping.
type OnLost struct {
	Named func(name string, err error) // called for a missing file in a brace expansion, unless all are missing
	Link  func(name string, err error) // called for a broken symbolic link, possibly concurrently
}

// WithLostHandlers returns a context in which List skips missing files and reports them to handlers.
func WithLost(ctx context.Context, on OnLost) context.Context {
	return context.WithValue(ctx, lostKey{}, on)
}

func onLost(ctx context.Context) OnLost {
	on, _ := ctx.Value(lostKey{}).(OnLost)
	return on
}

// looksLikeFile reports whether name appears to refer to a single file: it is either a web URL, or has an extension
// and no wildcards.
func namesOneFile(name string) bool {
	return web.IsURL(name) || !glob.IsPattern(name) && path.Ext(name) != ""
}

// listedName returns the File.Name that List would use for a path or URL. For a web URL, it omits any secrets.
func listedName(name string) string {
	if web.IsURL(name) {
		return web.Name(name)
	}
	return name
}
