// Package owned removes the files that shardfeed wrote to a directory, and keeps all other ("foreign") files. It
// never follows or removes a symbolic link. The caller must first make sure that shardfeed created the directory.
package owned

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"slices"

	"github.com/shardfeed/shardfeed/internal/base/lazy"
	"github.com/shardfeed/shardfeed/internal/files/disk"
	"github.com/shardfeed/shardfeed/internal/files/slashpath"
)

// Table is a regular expression for the names of the files that a shards.Writer creates.
const Table = `part-\d{5,}\.arrow|index\.json|\.lengths|\.classes`

// Layout describes the files that shardfeed writes to a directory.
type Layout struct{ paths func() *regexp.Regexp }

// Match returns the Layout of all relative paths that match the regular expression expr. Subdirectories must match
// too, with a trailing slash.
func Match(expr string) Layout {
	return Layout{lazy.Regexp(`^(?:` + expr + `)$`)}
}

// Contents lists the files in a directory that match a Layout.
type Contents struct {
	Files   []string // paths with forward slashes
	Bytes   int64    // total size of Files
	Foreign bool     // whether the directory contains other files, or could not be read
	Err     error    // the first error that has left the list incomplete

	dirs []string // matching directories, parents before children
}

// List returns the contents of dir, which need not exist.
func (l Layout) List(dir string) (c Contents) {
	_ = filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error { // the callback records errors
		if err != nil {
			c.recordError(err)
			return nil
		}
		path = filepath.ToSlash(path)
		rel, _ := slashpath.Rel(dir, path) // path is below dir
		switch {
		case e.IsDir() && (rel == "." || l.paths().MatchString(rel+"/")):
			c.dirs = append(c.dirs, path)
		case e.Type().IsRegular() && l.paths().MatchString(rel):
			if info, err := e.Info(); err == nil {
				c.Files, c.Bytes = append(c.Files, path), c.Bytes+info.Size()
			} else {
				c.recordError(err)
			}
		default:
			c.Foreign = true
			if e.IsDir() {
				return fs.SkipDir
			}
		}
		return nil
	})
	return c
}

func (c *Contents) recordError(err error) {
	if !errors.Is(err, fs.ErrNotExist) {
		c.Foreign, c.Err = true, cmp.Or(c.Err, err)
	}
}

// Remove removes the files in order, and then the directories that are empty. On Windows, it removes nothing if one
// of the files is open.
func (c Contents) Remove() error {
	if err := disk.RemoveFiles(c.Files); err != nil {
		return err
	}
	for _, dir := range slices.Backward(c.dirs) {
		if err := disk.RetryWhileInUse(func() error { return removeIfEmpty(dir) }); err != nil {
			return err
		}
	}
	return nil
}

// removeIfEmpty removes dir, unless it is missing or contains something.
func removeIfEmpty(dir string) error {
	err := os.Remove(dir)
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, fs.ErrExist) { // ErrExist means that the directory is not empty
		return nil
	}
	if disk.MayBeInUse(err) { // Windows reports this for a directory that someone is listing, even if it is not empty
		if entries, _ := os.ReadDir(dir); len(entries) > 0 {
			return nil
		}
	}
	return err
}

// Vacate removes dir, so that it can be recreated. Files that do not match the layout are preserved in a sibling
// directory named NAME.kept-NUMBER.
func (l Layout) Vacate(dir string) error {
	c := l.List(dir)
	if err := c.Remove(); err != nil || !c.Foreign {
		return err
	}
	return MoveAside(dir)
}

// MoveAside renames dir to NAME.kept-NUMBER, if it exists.
func MoveAside(dir string) error {
	if err := disk.Rename(dir, fmt.Sprintf("%s.kept-%08x", dir, rand.Uint32())); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}
