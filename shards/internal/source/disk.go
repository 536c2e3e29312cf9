package source

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
)

// disk is the file system of this machine.
type disk struct{}

func (disk) find(ctx context.Context, _ *listing, name string) ([]File, error) {
	info, err := os.Stat(name)
	var p pattern
	switch {
	case err == nil && info.Mode().IsRegular():
		return []File{describe(name, info)}, nil
	case err == nil && info.IsDir():
		p.base = filepath.ToSlash(filepath.Clean(name)) + "/"
	case err == nil:
		return nil, fmt.Errorf("%s is neither a file nor a directory", name)
	case errors.Is(err, fs.ErrNotExist) && isPattern(name):
		if p, err = parsePattern(filepath.ToSlash(name)); err != nil {
			return nil, err
		}
	default:
		return nil, err
	}
	files, err := walk(ctx, p, "", nil)
	if err == nil && len(files) == 0 {
		err = none(name)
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

// walk lists the files that p selects in the directory that lies at rel below
// p.base. It follows symbolic links. above are the directories on the way there.
func walk(ctx context.Context, p pattern, rel string, above []fs.FileInfo) (files []File, err error) {
	if ctx.Err() != nil {
		return nil, context.Cause(ctx)
	}
	dir := p.base + rel
	if dir == "" {
		dir = "."
	}
	info, err := os.Stat(dir)
	if err != nil {
		return nil, err
	}
	if slices.ContainsFunc(above, func(a fs.FileInfo) bool { return os.SameFile(a, info) }) {
		return nil, nil // a link to a directory above it
	}
	above = append(above, info)
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, err
	}
	for _, e := range entries {
		rel := rel + e.Name()
		file, below := p.selects(rel), p.reaches(rel)
		if !below && p.hides(rel+"/") {
			more, _ := walk(ctx, pattern{base: p.base + rel + "/"}, "", above) // they aren't data, and may be unreadable
			files = append(files, hiddenIf(true, more...)...)
		}
		if !file && !below {
			continue
		}
		name := filepath.Join(p.base, rel)
		info, err := os.Stat(name)
		switch {
		case errors.Is(err, fs.ErrNotExist) && e.Type()&fs.ModeSymlink == 0:
			// It was removed a moment ago.
		case err != nil:
			return nil, err
		case info.IsDir() && below:
			more, err := walk(ctx, p, rel+"/", above)
			if err != nil {
				return nil, err
			}
			files = append(files, more...)
		case info.Mode().IsRegular() && file:
			file := describe(name, info)
			file.Root = filepath.Clean(p.root(rel))
			files = append(files, file)
		}
	}
	return files, nil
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
	if err := Check(f); err != nil { // opening a pipe could block forever
		return nil, err
	}
	file, err := os.Open(f.Name)
	if err != nil {
		return nil, err
	}
	return &diskFile{ctx, file, f}, nil
}

type diskFile struct {
	ctx context.Context
	*os.File
	was File
}

func (f *diskFile) ReadAt(b []byte, off int64) (int, error) {
	if f.ctx.Err() != nil {
		return 0, context.Cause(f.ctx)
	}
	n, err := f.File.ReadAt(b, off)
	if err != nil && err != io.EOF {
		return n, err
	}
	// What was read is right if the file hasn't changed by now.
	info, statErr := f.Stat()
	if statErr == nil {
		statErr = f.was.changed(info)
	}
	if statErr != nil {
		return 0, statErr
	}
	return n, err
}
