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

// A file is lost if its store says that it doesn't exist, and still has another file of the data
// set. So a missing bucket, an unmounted folder and a proxy that answers 404 to all are no loss.

// notFound is the error of a server that doesn't have a listed file.
type notFound struct {
	error
	file File
}

func (e notFound) Unwrap() error { return e.error }

// named returns an error of a request with the name of the file.
func (f File) named(err error) error {
	err = fmt.Errorf("%s: %w", f.Name, err)
	if r, ok := errors.AsType[*remote.Refusal](err); ok && errors.Is(r, fs.ErrNotExist) {
		return notFound{err, f}
	}
	return err
}

// Missing returns the file that an error of reading says doesn't exist. Of a local file, it
// returns only the name.
func Missing(err error) (f File, ok bool) {
	if e, ok := errors.AsType[notFound](err); ok {
		return e.file, true
	}
	if e, ok := errors.AsType[*fs.PathError](err); ok && errors.Is(e, fs.ErrNotExist) {
		return File{Name: e.Path}, true
	}
	return File{}, false
}

// Witnesses returns the numbers of a few of n files that may show that their store works: the
// neighbours of file i, and some that are spread over all.
func Witnesses(i, n int) (numbers []int) {
	const spread = 32
	candidates := []int{i + 1, i - 1}
	for k := range spread {
		candidates = append(candidates, k*n/spread)
	}
	for _, k := range candidates {
		if k >= 0 && k < n && k != i && !slices.Contains(numbers, k) {
			numbers = append(numbers, k)
		}
	}
	return numbers
}

// ConfirmLost returns nil if a missing file is lost, and otherwise says why it isn't. witnesses
// are other files of its data set.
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
		if err := exists(ctx, f); !errors.Is(err, fs.ErrNotExist) { // the store may just have come back
			return errors.New("the storage may have been temporarily unavailable; try again")
		}
		return nil
	}
	return errNoneFound
}

var errNoneFound = errors.New("no other file of the dataset was found either; " +
	"check that the bucket, server or mount is available")

// isEmpty reports whether a folder has no entries, or can't be read.
func isEmpty(folder string) bool {
	dir, err := os.Open(folder)
	if err != nil {
		return true
	}
	defer dir.Close()
	_, err = dir.Readdirnames(1)
	return err != nil
}

// exists returns nil if the store has a file with the name of f.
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
		if remote.Rejected(err) && !errors.Is(err, fs.ErrNotExist) { // some servers allow no HEAD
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

// absentTag is the tag of a file that its listing lacks.
const absentTag = "absent"

// Absent returns a stand-in for a file that should lie beside another, and isn't in the listing.
// Opening it fails with an error that Missing knows.
func Absent(beside File, name string, size int64) File {
	dir := strings.TrimSuffix(beside.Name, path.Base(filepath.ToSlash(beside.Name)))
	f := beside // its address and commit find the files beside it
	f.Name = dir + name
	f.Size = size
	f.Tag = absentTag
	f.absent = true
	return f
}

// Absent reports whether f is a result of the function Absent.
func (f File) Absent() bool { return f.absent }

// errAbsent returns the error for opening a stand-in.
func (f File) errAbsent() error {
	return notFound{fmt.Errorf("%s: %w", f.Name, fs.ErrNotExist), f}
}

type lostKey struct{}

// OnLost has the functions that List calls for the files that it leaves out because they don't exist.
// If a function is nil, such a file is an error.
type OnLost struct {
	Named func(name string, err error) // for a file that braces name, unless none of them exists
	Link  func(name string, err error) // for a broken symbolic link in a directory; called concurrently
}

// WithLost returns a context in which List tolerates lost files.
func WithLost(ctx context.Context, on OnLost) context.Context {
	return context.WithValue(ctx, lostKey{}, on)
}

func onLost(ctx context.Context) OnLost {
	on, _ := ctx.Value(lostKey{}).(OnLost)
	return on
}

// namesOneFile reports whether a name is neither a pattern nor, by its look, a directory.
func namesOneFile(name string) bool {
	return web.IsURL(name) || !glob.IsPattern(name) && path.Ext(name) != ""
}

// listedName returns File.Name for a path or URL.
func listedName(name string) string {
	if web.IsURL(name) {
		return web.Name(name)
	}
	return name
}
