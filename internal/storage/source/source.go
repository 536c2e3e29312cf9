package source

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/base/parallel"
	"github.com/shardfeed/shardfeed/internal/files/clutter"
	"github.com/shardfeed/shardfeed/internal/files/inflight"
	"github.com/shardfeed/shardfeed/internal/remote/redact"
	"github.com/shardfeed/shardfeed/internal/storage/source/hub"
	"github.com/shardfeed/shardfeed/internal/storage/source/internal/remote"
)

// File describes one version of a local or remote file, as found by List.
type File struct {
	Name string // a path with forward slashes, or a URL such as s3://bucket/train/0.parquet, without password or signature
	Size int64
	Tag  string // version tag, which changes with the content: an ETag, or the modification time in nanoseconds
	// Root is the path that matched the argument of List: either an ancestor directory or the file itself.
	Root string `json:"-"`
	// Hidden is set for files that ListAll returns but List omits.
	Hidden bool `json:",omitempty"`

	changeTime    int64       // the ctime of a local file in Unix nanoseconds, or 0 if the system does not list it
	isPlaceholder bool        // the file is missing; see NewPlaceholder
	hasUncleanKey bool        // the key contains // or similar, so ListAll skips it; see unclean.go
	hasMarker     bool        // the path named an empty folder marker above the file; see IsBehindMarker
	isMeasured    bool        // Size is that of the decompressed download, not of the stored object; see Measure
	acceptsGzip   bool        // set only on the temporary copy passed to a request
	address       string      // full URL, including secrets, for a file on a web server
	commit        string      // Git commit, for a file on the Hugging Face Hub
	listing       *listing    // the listing that found the file, if it is remote
	indexed       *indexEntry // the file's index entry, or nil if it did not come from an index
}

// Below returns the path of the file relative to Root. If Root is the file itself, it returns the base name.
func (f File) Below() string {
	if f.Root == f.Name {
		return path.Base(f.Name)
	}
	return strings.TrimPrefix(strings.TrimPrefix(f.Name, f.Root), "/") // if Root is ".", Name does not start with it
}

// IsCloudPlaceholder reports whether f only stands for a file in a cloud drive.
func (f File) IsCloudPlaceholder() bool {
	return clutter.Find(path.Base(f.Name)).Kind == clutter.Placeholder
}

// TotalSize returns the sum of the sizes of files.
func TotalSize(files []File) (bytes int64) {
	for i := range files {
		bytes += files[i].Size
	}
	return bytes
}

// Reader provides random access to a file. It is safe for concurrent use.
type Reader interface {
	io.ReaderAt
	io.Closer
}

// backend lists and opens files in one kind of storage, such as a local disk or S3.
type backend interface {
	// find returns the files that match name, in any order. Braces must already be expanded. If nothing matches, the
	// error wraps fs.ErrNotExist.
	find(ctx context.Context, l *listing, name string) ([]File, error)

	// sibling returns the named file in the same directory as f.
	sibling(ctx context.Context, f File, name string) (File, error)

	// open opens a file that find returned.
	open(ctx context.Context, f File) (Reader, error)
}

// List returns the files that match a path or URL, sorted by name. The path may be
//
//   - a file,
//   - a directory, or a prefix that ends in a slash, which selects all files under it,
//   - a path.Match pattern such as train/*.parquet, which selects all matching files and directories; ** matches any
//     number of directories, or
//   - a brace expression that expands to several of these: train-{000..099}.tar, {train,test}.csv.
//
// Names that begin with . or _ are skipped unless the path includes that character explicitly. Files such as
// _MG_1.jpg are not skipped, because cameras produce these names. Clutter, such as a recycle bin, is skipped unless
// the path names it. Objects with keys such as a//b are skipped with a warning.
//
// If no files match, the error wraps fs.ErrNotExist.
//
// If the server is unreachable, List returns the cached listing, if any: see With.
func List(ctx context.Context, path string) ([]File, error) {
	files, err := ListAll(ctx, path, LostHandlers{})
	return slices.DeleteFunc(files, func(f File) bool { return f.Hidden }), err
}

// ListAll is like List, but also returns certain hidden files: the logs of Delta and Hudi tables, iCloud's
// placeholders, and files in directories whose names begin with an underscore. It skips the missing files for which lost has a callback.
func ListAll(ctx context.Context, path string, lost LostHandlers) ([]File, error) {
	names, err := Expand(path)
	isLiteral := false // a file may have braces in its name
	if hasBraces := err != nil || len(names) != 1 || names[0] != path; hasBraces && !IsRemote(path) {
		statErr := inflight.FromContext(ctx).Do(ctx, path, 0, func() error {
			_, err := os.Lstat(path)
			return err
		})
		if fault.IsTransient(statErr) {
			return nil, reportFailure(ctx, path, statErr)
		}
		isLiteral = statErr == nil
	}
	if isLiteral {
		names = []string{path}
	} else if redacted := redact.Path(path); err != nil && redacted != path {
		return nil, fmt.Errorf("%s: invalid brace expression; use a form like {000..099} or {a,b} (in a URL, write a literal { as %%7B)", redacted)
	} else if err != nil {
		return nil, err
	}
	l := &listing{lost: lost}
	var found [][]File
	if slices.ContainsFunc(names, func(name string) bool { return !IsRemote(name) }) {
		found, err = l.findAll(ctx, names)
	} else {
		found, err = l.findAllWithFallback(ctx, path, names)
	}
	if errors.Is(err, fs.ErrNotExist) {
		return nil, err
	} else if err != nil {
		return nil, reportFailure(ctx, path, err)
	}
	files, skipped := dropClutter(l.merge(ctx, path, found), names)
	if skipped != nil && !slices.ContainsFunc(files, func(f File) bool { return !f.Hidden }) {
		return nil, fmt.Errorf("%w: %s is skipped as %s; name it in the path to read it",
			remote.NoFilesError(redact.Path(path)), skipped[0].Name, cmp.Or(clutter.Find(skipped[0].Below()).Kind, "clutter"))
	}
	if lost.Clutter != nil {
		lost.Clutter(skipped)
	}
	return files, nil
}

// merge combines the files that were found for each alternative of path into one sorted listing.
func (l *listing) merge(ctx context.Context, path string, found [][]File) []File {
	if len(found) == 1 && !IsRemote(path) && IsStrictlySorted(found[0]) {
		return found[0]
	}
	// URLs that differ only in their query strings have the same name, but may be different files.
	order := func(a, b File) int { return cmp.Compare(cmp.Or(a.address, a.Name), cmp.Or(b.address, b.Name)) }
	files := slices.Concat(found...)
	hidden := slices.DeleteFunc(slices.Clone(files), func(f File) bool { return !f.Hidden })
	files = append(slices.DeleteFunc(files, func(f File) bool { return f.Hidden }), hidden...)
	slices.SortStableFunc(files, order) // stable, so that a visible file wins over a hidden duplicate
	files = slices.CompactFunc(files, func(a, b File) bool { return order(a, b) == 0 })
	if IsRemote(path) {
		files = l.dropUnclean(ctx, redact.Path(path), files)
		for i := range files {
			files[i].listing = l
			if files[i].address != "" {
				l.web = append(l.web, files[i])
			}
		}
		l.tokenIndexes = slices.Clone(Filter(files, func(f *File) bool { return strings.HasSuffix(f.Name, ".idx") }))
	}
	return files
}

// listing holds the state shared by the files from one call to List.
type listing struct {
	// readMember returns the contents of a file, if the listing is an archive's. See ListMembers.
	readMember func(context.Context, File) ([]byte, error)

	lost LostHandlers
	hub  hub.Listing
	web  []File // the listed files that have HTTP or HTTPS URLs

	tokenIndexes []File // the listed remote .idx files, sorted by name
	isCached     bool   // whether the server was unreachable, so that the files come from the cache
}

// findAll lists the given paths or patterns in parallel, and returns one slice of files for each.
func (l *listing) findAll(ctx context.Context, names []string) ([][]File, error) {
	found, missing := make([][]File, len(names)), make([]error, len(names))
	reportLost := l.lost.Named
	err := inflight.FromContext(ctx).For(ctx, len(names), parallel.Requests, func(ctx context.Context, i int) error {
		name := names[i]
		if err := CheckURL(name); err != nil {
			return err
		}
		p, err := backendOf(name)
		if err == nil {
			found[i], err = p.find(ctx, l, name)
		}
		if err == nil && !slices.ContainsFunc(found[i], func(f File) bool { return !f.Hidden }) {
			err = remote.NoFilesError(name)
			if why := describeUnclean(found[i]); why != "" {
				err = fmt.Errorf("%w: %s", err, why)
			} else if k := slices.IndexFunc(found[i], File.IsCloudPlaceholder); k >= 0 {
				err = fmt.Errorf("%w: %s is %s; download the files first", err, found[i][k].Name, clutter.Placeholder)
			}
		}
		if reportLost != nil && errors.Is(err, fs.ErrNotExist) && looksLikeFile(name) {
			found[i], missing[i] = nil, err
			return nil
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	if !slices.Contains(missing, nil) { // all files are missing, so the storage or the path is at fault
		return nil, missing[0]
	}
	for i, err := range missing {
		if err != nil {
			reportLost(listedName(names[i]), err)
		}
	}
	return found, nil
}

// Sibling returns the named file in the same directory as f and, on the Hub, at the same commit. If it does not
// exist, the error wraps fs.ErrNotExist.
func Sibling(ctx context.Context, f File, name string) (File, error) {
	if f.indexed != nil {
		return f.indexed.sibling(name)
	} else if f.IsMember() {
		return File{}, f.noSiblingError(name)
	}
	p, err := backendOf(f.Name)
	if err != nil {
		return File{}, err
	}
	g, err := p.sibling(ctx, f, name)
	g.listing = f.listing
	if !errors.Is(err, fs.ErrNotExist) {
		dir, _ := filepath.Split(f.Name)
		err = reportFailure(ctx, dir+name, err)
	}
	return reportSibling(ctx, g, err)
}

// firstFile returns files[0], or err if it is not nil. It wraps calls to backend.find that look up a single file.
func firstFile(files []File, err error) (File, error) {
	if err != nil {
		return File{}, err
	}
	return files[0], nil
}

// Open opens a file returned by List. Reads fail if the file has changed since it was listed, or once ctx is done.
func Open(ctx context.Context, f File) (Reader, error) {
	r, err := open(ctx, f)
	return r, reportFailure(ctx, f.Name, err)
}

func open(ctx context.Context, f File) (Reader, error) {
	if f.IsMember() {
		return f.openMember(ctx)
	}
	p, err := backendOf(f.Name)
	if err != nil {
		return nil, err
	}
	if f.isPlaceholder {
		return nil, f.placeholderError()
	}
	if f, err = Revalidate(ctx, f); err != nil {
		return nil, err
	}
	return p.open(ctx, f)
}

// OpenSequential returns a reader for the whole file. A remote file is prefetched with parallel range requests, and
// if the server provides a checksum, corrupt content makes the last read fail. For a local file, the reader also
// implements io.Seeker.
func OpenSequential(ctx context.Context, f File) (io.ReadCloser, error) {
	r, err := Open(ctx, f)
	if err != nil {
		return nil, err
	}
	if r, ok := r.(*remoteFile); ok {
		return newSequentialReader(r, appendSpan(nil, Span{0, f.Size})...), nil
	}
	return skipCounter{newSpanReader(r, Span{0, f.Size}), r, remote.CounterOf(ctx)}, nil
}

// changedError returns an error stating that the named file has changed since it was listed.
func changedError(name string) error {
	return fmt.Errorf("%s: %w; reopen the dataset to read the new contents of the file", name, remote.ErrChanged)
}

// skipCounter wraps the reader of a local file, and counts the bytes skipped by relative seeks as if they were read.
type skipCounter struct {
	io.ReadSeeker
	io.Closer
	counter *remote.Counter
}

func (s skipCounter) Seek(offset int64, whence int) (int64, error) {
	if whence == io.SeekCurrent {
		s.counter.Add(offset)
	}
	return s.ReadSeeker.Seek(offset, whence)
}

// markHiddenIf sets Hidden on all files if hidden is true. It modifies files in place and returns it.
func markHiddenIf(hidden bool, files ...File) []File {
	for i := range files {
		files[i].Hidden = files[i].Hidden || hidden
	}
	return files
}
