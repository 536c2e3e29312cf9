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
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/base/parallel"
	"github.com/shardfeed/shardfeed/internal/files/inflight"
	"github.com/shardfeed/shardfeed/internal/remote/redact"
	"github.com/shardfeed/shardfeed/shards/internal/source/hub"
	"github.com/shardfeed/shardfeed/shards/internal/source/internal/remote"
)

// File is a file that List has found.
type File struct {
	Name string // a path, or a URL such as s3://bucket/train/0.parquet, without password or signature
	Size int64
	Tag  string // changes when the content changes: an ETag, or the time of modification in nanoseconds
	// Root is what the path given to List stands for: a directory above the file, or the
	// file itself.
	Root string `json:"-"`
	// Hidden is set for the files that only ListAll returns.
	Hidden bool `json:",omitempty"`

	absent      bool        // see Absent
	unclean     bool        // of a hidden file that ListAll only warns of: see unclean.go
	acceptsGzip bool        // set only in the copy that a request gets
	address     string      // the URL of a file on a web server, with its secrets
	commit      string      // of a file on the Hub
	listing     *listing    // that found a remote file
	indexed     *indexEntry // if an index lists it
}

// Below returns the path of the file from Root. If that is the file itself, it is the last
// element of its name.
func (f File) Below() string {
	if f.Root == f.Name {
		return path.Base(f.Name)
	}
	return strings.TrimPrefix(strings.TrimPrefix(f.Name, f.Root), "/") // a root "." isn't in the name
}

// Reader reads a file. It may be used by several goroutines at once.
type Reader interface {
	io.ReaderAt
	io.Closer
}

// backend is a kind of storage, such as a disk or S3.
type backend interface {
	// find returns the files that a name without braces stands for, in any
	// order. If there are none, the error wraps fs.ErrNotExist.
	find(ctx context.Context, l *listing, name string) ([]File, error)

	// beside implements Beside.
	beside(ctx context.Context, f File, name string) (File, error)

	// open opens a file that find returned.
	open(ctx context.Context, f File) (Reader, error)
}

// List returns the files that a path or URL stands for, ordered by name. It is
//
//   - a file,
//   - a directory, or a prefix that ends in a slash, for all files below it,
//   - a pattern such as train/*.parquet, with the syntax of path.Match, for all files and
//     directories that match; ** matches any number of directories, or
//   - several of these: train-{000..099}.tar, {train,test}.csv.
//
// Names that begin with . or _ are left out unless the path spells that out. Files such as
// _MG_1.jpg are not: cameras write them. If there are no files, the error wraps
// fs.ErrNotExist. Objects with keys such as a//b are left out too, with a warning.
//
// If a server can't be reached, List returns the files that it has stored: see With.
func List(ctx context.Context, path string) ([]File, error) {
	files, err := ListAll(ctx, path)
	return slices.DeleteFunc(files, func(f File) bool { return f.Hidden }), err
}

// ListAll is List with some hidden files: the logs of Delta and Hudi tables, and the files in
// directories whose names begin with one underscore.
func ListAll(ctx context.Context, path string) ([]File, error) {
	names, err := Expand(path)
	exists := func() error {
		_, err := os.Lstat(path)
		return err
	}
	if !IsRemote(path) && inflight.Of(ctx).Do(ctx, path, 0, exists) == nil { // a file may have braces in its name
		names = []string{path}
	} else if shown := redact.Path(path); err != nil && shown != path {
		return nil, fmt.Errorf("%s: invalid brace expression; use a form like {000..099} or {a,b} (in a URL, write a literal { as %%7B)", shown)
	} else if err != nil {
		return nil, err
	}
	l := new(listing)
	var found [][]File
	if slices.ContainsFunc(names, func(name string) bool { return !IsRemote(name) }) {
		found, err = l.findAll(ctx, names)
	} else {
		found, err = l.findOrRecall(ctx, path, names)
	}
	if err != nil {
		return nil, err
	}
	if len(found) == 1 && !IsRemote(path) && Ascending(found[0]) {
		return found[0], nil
	}
	// URLs that differ only in their queries have the same name, and may be different files.
	order := func(a, b File) int { return cmp.Compare(cmp.Or(a.address, a.Name), cmp.Or(b.address, b.Name)) }
	files := slices.Concat(found...)
	hidden := slices.DeleteFunc(slices.Clone(files), func(f File) bool { return !f.Hidden })
	files = append(slices.DeleteFunc(files, func(f File) bool { return f.Hidden }), hidden...)
	slices.SortStableFunc(files, order) // of equal ones, the first stays
	files = slices.CompactFunc(files, func(a, b File) bool { return order(a, b) == 0 })
	if IsRemote(path) {
		files = withoutUnclean(ctx, redact.Path(path), files)
		for i := range files {
			if files[i].listing = l; files[i].address != "" {
				l.web = append(l.web, files[i])
			}
		}
		warnPartial(ctx, files)
	}
	return files, nil
}

// listing is what the files of one call of List share.
type listing struct {
	hub hub.Listing
	web []File // the files on web servers
}

// findAll returns the files of each name.
func (l *listing) findAll(ctx context.Context, names []string) ([][]File, error) {
	found, missing := make([][]File, len(names)), make([]error, len(names))
	lost := onLost(ctx).Named
	err := inflight.Of(ctx).For(ctx, len(names), parallel.Requests, func(ctx context.Context, i int) error {
		name := names[i]
		if err := CheckURL(name); err != nil {
			return err
		}
		p, err := backendOf(name)
		if err == nil {
			found[i], err = p.find(ctx, l, name)
		}
		if err == nil && !slices.ContainsFunc(found[i], func(f File) bool { return !f.Hidden }) {
			err = remote.NoFiles(name)
			if why := describeUnclean(found[i]); why != "" {
				err = fmt.Errorf("%w: %s", err, why)
			}
		}
		if lost != nil && errors.Is(err, fs.ErrNotExist) && namesOneFile(name) {
			found[i], missing[i] = nil, err
			return nil
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	if !slices.Contains(missing, nil) { // the store or the path is wrong
		return nil, missing[0]
	}
	for i, err := range missing {
		if err != nil {
			lost(listedName(names[i]), err)
		}
	}
	return found, nil
}

// Beside returns the file with a name in the directory of f, and at the same commit. If there
// is none, the error wraps fs.ErrNotExist.
func Beside(ctx context.Context, f File, name string) (File, error) {
	if f.indexed != nil {
		return f.indexed.beside(name)
	}
	p, err := backendOf(f.Name)
	if err != nil {
		return File{}, err
	}
	g, err := p.beside(ctx, f, name)
	g.listing = f.listing
	if !errors.Is(err, fs.ErrNotExist) {
		err = failure(ctx, err)
	}
	return foundBeside(ctx, g, err)
}

// only returns the file that find has found for the name of a file.
func only(files []File, err error) (File, error) {
	if err != nil {
		return File{}, err
	}
	return files[0], nil
}

// Open opens a file that List returned. Reads fail if the file has changed since
// then, or when ctx ends.
func Open(ctx context.Context, f File) (Reader, error) {
	r, err := open(ctx, f)
	return r, failure(ctx, err)
}

func open(ctx context.Context, f File) (Reader, error) {
	p, err := backendOf(f.Name)
	if err != nil {
		return nil, err
	}
	if f.absent {
		return nil, f.errAbsent()
	}
	if f, err = Current(ctx, f); err != nil {
		return nil, err
	}
	return p.open(ctx, f)
}

// OpenSequential returns a reader of the whole file from its start. It reads ahead in
// parallel ranges if the file is remote. If the server knows a checksum, the last
// read fails if the content is damaged. If the file is on this machine, the reader is an
// io.Seeker.
func OpenSequential(ctx context.Context, f File) (io.ReadCloser, error) {
	r, err := Open(ctx, f)
	if err != nil {
		return nil, err
	}
	if r, ok := r.(*remoteFile); ok {
		return newSequentialReader(r, extend(nil, Span{0, f.Size})...), nil
	}
	return skipCounter{localSection(r, Span{0, f.Size}), r, remote.CounterOf(ctx)}, nil
}

// changed returns the error for a file whose content is no longer what List saw.
func changed(name string) error {
	return fmt.Errorf("%s: %w; reopen the dataset to read the new contents of the file", name, remote.ErrChanged)
}

// skipCounter also counts the bytes of a local file that its reader skips.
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

// hiddenIf marks files as hidden.
func hiddenIf(hidden bool, files ...File) []File {
	for i := range files {
		files[i].Hidden = files[i].Hidden || hidden
	}
	return files
}
