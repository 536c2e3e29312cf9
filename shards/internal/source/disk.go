package source

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"sync"

	"github.com/shardfeed/shardfeed/internal/files/inflight"
	"github.com/shardfeed/shardfeed/shards/internal/source/internal/glob"
	"github.com/shardfeed/shardfeed/shards/internal/source/internal/remote"
)

// disk is the file system of this machine.
type disk struct{}

func (disk) find(ctx context.Context, _ *listing, name string) ([]File, error) {
	info, err := inflight.Of(ctx).Stat(ctx, name)
	var p glob.Pattern
	switch {
	case err == nil && info.Mode().IsRegular():
		return []File{describe(name, info)}, nil
	case err == nil && info.IsDir():
		p.Base = filepath.ToSlash(filepath.Clean(name)) + "/"
	case err == nil:
		return nil, fmt.Errorf("%s is neither a file nor a directory", name)
	case errors.Is(err, fs.ErrNotExist) && glob.IsPattern(name):
		if p, err = glob.Parse(filepath.ToSlash(name)); err != nil {
			return nil, err
		}
	default:
		return nil, err
	}
	files, err := walk(ctx, p)
	if err == nil && len(files) == 0 {
		err = remote.NoFiles(name)
	}
	return files, err
}

func (d disk) beside(ctx context.Context, f File, name string) (File, error) {
	dir, _ := filepath.Split(f.Name)
	return only(d.find(ctx, nil, dir+name))
}

func describe(name string, info fs.FileInfo) File {
	return File{Name: name, Size: info.Size(), Tag: strconv.FormatInt(info.ModTime().UnixNano(), 10), Root: name}
}

// changed returns an error if a file of this machine isn't what List saw.
func (f File) changed(info fs.FileInfo) error {
	if now := describe(f.Name, info); now.Size != f.Size || now.Tag != f.Tag {
		return changed(f.Name)
	}
	return nil
}

// Check fails if a file of this machine isn't what List saw.
func Check(f File) error {
	info, err := os.Stat(f.Name)
	if err != nil {
		return err
	}
	return f.changed(info)
}

func (disk) open(ctx context.Context, f File) (Reader, error) {
	r := &diskFile{ctx: ctx, requests: inflight.Of(ctx), was: f}
	if err := r.requests.Do(ctx, f.Name, 0, r.open); err != nil {
		return nil, err
	}
	return r, nil
}

type diskFile struct {
	ctx      context.Context
	requests *inflight.Limiter
	*os.File
	was         File
	noReadAhead sync.Once
}

func (f *diskFile) open() (err error) {
	if err := Check(f.was); err != nil { // opening a pipe could block forever
		return err
	}
	if f.File, err = os.Open(f.was.Name); err != nil {
		return err
	}
	if err := checkOpened(f.File, f.was); err != nil {
		return errors.Join(err, f.Close())
	}
	return nil
}

func (f *diskFile) ReadAt(b []byte, off int64) (n int, err error) {
	if f.ctx.Err() != nil {
		return 0, context.Cause(f.ctx)
	}
	err = f.requests.Do(f.ctx, f.was.Name, len(b), func() error {
		n, err = f.read(b, off)
		return err
	})
	return n, err
}

func (f *diskFile) read(b []byte, off int64) (int, error) {
	n, err := f.File.ReadAt(b, off)
	remote.CounterOf(f.ctx).Add(int64(n))
	if err != nil && err != io.EOF {
		return n, failure(f.ctx, err)
	}
	// What was read is right if the file hasn't changed by now.
	info, statErr := f.Stat()
	if statErr == nil {
		statErr = f.was.changed(info)
	}
	if statErr != nil {
		return 0, failure(f.ctx, statErr)
	}
	return n, err
}
