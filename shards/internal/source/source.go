// Package source lists and reads files, wherever they lie.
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

	"golang.org/x/sync/errgroup"
)

// File is a file that List has found.
type File struct {
	Name string // a path, or a URL such as s3://bucket/train/0.parquet
	Size int64
	Tag  string // changes when the content changes: an ETag, or the time of modification in nanoseconds
	// Root is what the path given to List stands for: a directory above the file, or the
	// file itself.
	Root string `json:"-"`
}

// Version tells apart the contents that files with the same name and size may have.
func (f File) Version() string { return f.Tag }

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

// place is a kind of place where files lie.
type place interface {
	// find returns the files that a name without braces stands for, in any
	// order. If there are none, the error wraps fs.ErrNotExist.
	find(ctx context.Context, name string) ([]File, error)

	// open opens a file that find returned.
	open(ctx context.Context, f File) (Reader, error)
}

// placeOf returns the place where a file lies.
func placeOf(path string) (place, error) {
	scheme, _, _ := strings.Cut(path, "://")
	switch {
	case !IsRemote(path):
		return disk{}, nil
	case scheme == "s3":
		return network.s3, nil
	case scheme == "hf":
		return network.hub, nil
	case scheme == "http", scheme == "https":
		return network.web, nil
	}
	return nil, fmt.Errorf("%s: unknown kind of URL %s:// (known are s3, hf, http and https)", path, scheme)
}

// IsRemote reports whether a path is a URL, and not a path of this machine.
func IsRemote(path string) bool { return strings.Contains(path, "://") }

// List returns the files that a path or URL stands for, ordered by name. It is
//
//   - a file,
//   - a directory, or a prefix that ends in a slash, for all files below it,
//   - a pattern such as train/*.parquet, with the syntax of path.Match, for all files and
//     directories that match, or
//   - several of these: train-{000..099}.tar, {train,test}.csv.
//
// Names that begin with . or _ are left out unless the path spells that out. Files such as
// _MG_1.jpg are not: cameras write them. If there are no files, the error wraps
// fs.ErrNotExist.
func List(ctx context.Context, path string) ([]File, error) {
	names, err := Expand(path)
	if _, missing := os.Lstat(path); !IsRemote(path) && missing == nil { // a file may have braces in its name
		names = []string{path}
	} else if err != nil {
		return nil, err
	}
	found := make([][]File, len(names))
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(32) // for the latency of remote places
	for i, name := range names {
		group.Go(func() error {
			p, err := placeOf(name)
			if err == nil {
				found[i], err = p.find(ctx, name)
			}
			return err
		})
	}
	if err := group.Wait(); err != nil {
		return nil, err
	}
	files := slices.Concat(found...)
	slices.SortStableFunc(files, func(a, b File) int { return cmp.Compare(a.Name, b.Name) }) // of equal ones, the first stays
	return slices.CompactFunc(files, func(a, b File) bool { return a.Name == b.Name }), nil
}

// Open opens a file that List returned. Reads fail if the file has changed since
// then, or when ctx ends.
func Open(ctx context.Context, f File) (Reader, error) {
	p, err := placeOf(f.Name)
	if err != nil {
		return nil, err
	}
	return p.open(ctx, f)
}

// Stream returns a reader of the whole file from its start. It reads ahead in
// parallel ranges if the file is remote. If the server knows a checksum, the last
// read fails if the content is damaged. If the file is on this machine, the reader is an
// io.Seeker.
func Stream(ctx context.Context, f File) (io.ReadCloser, error) {
	r, err := Open(ctx, f)
	if err != nil {
		return nil, err
	}
	if r, ok := r.(*remoteFile); ok {
		return newStream(r), nil
	}
	return struct {
		io.ReadSeeker
		io.Closer
	}{io.NewSectionReader(r, 0, f.Size), r}, nil
}

var errChanged = errors.New("changed since it was listed")

// changed returns the error for a file whose content is no longer what List saw.
func changed(name string) error {
	return fmt.Errorf("%s %w: start again to read what it is now", name, errChanged)
}

// none returns the error for a path that stands for no files.
func none(path string) error {
	return fmt.Errorf("%s: no files: %w", path, fs.ErrNotExist)
}
