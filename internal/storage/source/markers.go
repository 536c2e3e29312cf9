package source

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/storage/source/internal/remote"
)

// Object stores have no directories, so programs represent them with marker objects. A marker for the directory a/b
// is a tiny object a/b/, an empty object a/b_$folder$, or an empty object a/b. The last kind differs from an empty
// file only in that other keys begin with a/b/.

// dirSet is a set of directories. Each name ends in a slash.
type dirSet map[string]bool

// addParents adds all directories that contain the object with the given name.
func (d dirSet) addParents(name string) {
	for {
		dir := name[:strings.LastIndexByte(name, '/')+1]
		if dir == "" || d[dir] {
			return
		}
		d[dir] = true
		name = dir[:len(dir)-1]
	}
}

// isMarker reports whether an object only represents a directory. d must contain the directories of its listing.
func (d dirSet) isMarker(name string, size int64) bool {
	if strings.HasSuffix(name, "/") {
		return size <= remote.MaxMarkerSize
	}
	return size == 0 && (d[name+"/"] || strings.HasSuffix(name, "_$folder$"))
}

// DeleteFolderMarkers removes the objects that only represent directories from a result of Objects. It modifies files
// in place.
func DeleteFolderMarkers(files []File) []File {
	dirs := dirSet{}
	for _, f := range files {
		dirs.addParents(f.Name)
	}
	return slices.DeleteFunc(files, func(f File) bool { return dirs.isMarker(f.Name, f.Size) })
}

// emptyTextExts lists the extensions of formats in which an empty file has zero rows.
var emptyTextExts = []string{".csv", ".tsv", ".json", ".jsonl", ".ndjson", ".txt", ".tfrecord", ".tfrecords"}

// deleteMarkers removes the folder markers from a listing of the directory base, to which d is relative. It keeps a
// marker such as t.csv if other CSV files are listed: that marker hides no rows, and a Stream's saved state may list it.
func (d dirSet) deleteMarkers(base string, files []File) []File {
	hasRows := map[string]bool{} // by extension
	for _, f := range files {
		if ext := path.Ext(f.Name); f.Size > 0 && !f.Hidden && slices.Contains(emptyTextExts, ext) {
			hasRows[ext] = true
		}
	}
	return slices.DeleteFunc(files, func(f File) bool {
		return !f.hasUncleanKey && d.isMarker(f.Name[len(base):], f.Size) && !hasRows[path.Ext(f.Name)]
	})
}

// IsBehindMarker reports whether f was listed through a path that is also the name of an empty folder marker.
func (f File) IsBehindMarker() bool { return f.hasMarker }

// errMarker indicates that an object is only a folder marker.
var errMarker = fmt.Errorf("the path is a directory: %w", fs.ErrNotExist)

// statUnlessMarker is like stat, but returns errMarker for a folder marker.
func (s *objectStore) statUnlessMarker(ctx context.Context, name string) (File, error) {
	f, err := s.stat(ctx, name)
	if err != nil || f.Size > 0 {
		return f, err
	}
	bucket, key := remote.SplitURL(name)
	err = s.forEachPage(ctx, name, bucket, key+"/", "/", func(p remote.Page) error {
		if len(p.Objects)+len(p.Dirs) > 0 {
			return errMarker
		}
		return nil
	})
	cannotList := errors.Is(err, fs.ErrPermission) // files that are named need only read permission
	isNoSuchPrefix := err != errMarker && errors.Is(err, fs.ErrNotExist)
	if cannotList || isNoSuchPrefix {
		return f, nil
	}
	return f, err
}
