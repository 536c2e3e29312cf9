package cachedir

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/shardfeed/shardfeed/internal/atomicdir"
	"github.com/shardfeed/shardfeed/internal/disk"
	"github.com/shardfeed/shardfeed/internal/owned"
)

// Copy describes a datasets.Dataset that Python saves to the cache.
type Copy struct {
	Key    string   `json:"key"`   // changes if the rows do
	Bytes  int64    `json:"bytes"` // an estimate
	Source string   `json:"source"`
	Files  []string `json:"files"` // that have its rows
}

// Store returns the directory of the copy. If there is none, it makes room and calls save,
// which fills a directory. Other processes wait for that, or until their ctx ends.
//
// It warns if it replaces a damaged copy, or if the new copy exceeds the budget: that is stored
// anyway, since it can't be read in parts.
func (c Copy) Store(ctx context.Context, save func(dir string) error) (data string, warnings []string, err error) {
	root, err := Root("")
	if err == nil {
		root, err = filepath.Abs(root)
	}
	if err != nil {
		return "", nil, err
	}
	dir := filepath.Join(root, fmt.Sprintf("%s-%.8x", copyKind, sha256.Sum256(fmt.Appendln(nil, Version, c.Key))))
	data = filepath.Join(dir, "data")
	if useCopy(ctx, dir) == nil {
		return data, nil, nil
	}
	if err := Record(dir, c.Source, "", c.Files); err != nil {
		return "", nil, err
	}
	defer Pin(data)()
	for err = atomicdir.ErrBusy; errors.Is(err, atomicdir.ErrBusy) && ctx.Err() == nil; {
		err = atomicdir.Lock(dir)
	}
	if err != nil && !errors.Is(err, errors.ErrUnsupported) { // without locks, the first copy stays
		return "", nil, err
	}
	defer atomicdir.Unlock(dir)
	switch err := useCopy(ctx, dir); {
	case err == nil:
		return data, nil, nil
	case ctx.Err() != nil: // the copy may be whole
		return "", nil, context.Cause(ctx)
	case errors.Is(err, ErrDamaged):
		warnings = append(warnings, fmt.Sprintf("the cached file %v, so the dataset is copied again: if the machine hasn't crashed, check that disk", err))
	}
	room, err := Room(dir, c.Bytes, 0)
	if err != nil {
		return "", nil, err
	}
	if room < c.Bytes {
		warnings = append(warnings, fmt.Sprintf("the copy of the dataset takes about %s, but the cache %s has room for %s: raise SHARDFEED_CACHE_SIZE, or set SHARDFEED_CACHE to a larger disk", disk.FormatSize(c.Bytes), root, disk.FormatSize(max(0, room))))
	}
	return data, warnings, writeCopy(data, save)
}

var savedLayout = owned.Match(copyFiles)

// aboutCopy is the about.json of a copy.
type aboutCopy struct {
	Bytes int64 `json:"bytes"`
}

// useCopy fails unless an entry has a whole copy, and marks it as used.
func useCopy(ctx context.Context, dir string) error {
	if _, err := os.Lstat(filepath.Join(dir, aboutName)); err != nil {
		return err
	}
	if err := Check(ctx, filepath.Join(dir, "data")); err != nil {
		return err
	}
	now := time.Now()
	_ = os.Chtimes(filepath.Join(dir, aboutName), now, now) // it may belong to another user
	return nil
}

func writeCopy(data string, save func(dir string) error) error {
	if err := savedLayout.Vacate(data); err != nil { // if it is damaged
		return err
	}
	temp, err := atomicdir.New(data)
	if err != nil {
		return err
	}
	defer temp.Remove() // it is gone after Rename
	temp.Volatile = true
	if err := save(temp.Name); err != nil {
		return err
	}
	if err := Seal(temp.Name, nil); err != nil {
		return err
	}
	if err := temp.Rename(data); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	return WriteJSON(filepath.Join(filepath.Dir(data), aboutName), aboutCopy{savedLayout.List(data).Bytes})
}

// Pin protects a copy from eviction until release is called, since its readers can't make
// it again. It does nothing if path isn't the directory of a copy.
func Pin(path string) (release func()) {
	dir := filepath.Dir(path)
	if !strings.HasPrefix(filepath.Base(dir), copyKind+"-") || string(readRegular(dir, tagName)) != tagText {
		return func() {}
	}
	release, _ = hold(filepath.Join(dir, tagName), true)
	return release
}
