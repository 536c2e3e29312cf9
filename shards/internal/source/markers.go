package source

import (
	"context"
	"errors"
	"io/fs"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/shards/internal/source/internal/remote"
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

// statUnlessMarker is like stat, but reports a folder marker as missing.
func (s *objectStore) statUnlessMarker(ctx context.Context, name string) (File, error) {
	f, err := s.stat(ctx, name)
	if err != nil || f.Size > 0 {
		return f, err
	}
	bucket, key := remote.SplitURL(name)
	isDirErr := remote.NoFilesError(name)
	err = s.forEachPage(ctx, name, bucket, key+"/", "/", func(p remote.Page) error {
		if len(p.Objects)+len(p.Dirs) > 0 {
			return isDirErr
		}
		return nil
	})
	cannotList := errors.Is(err, fs.ErrPermission) // files that are named need only read permission
	isNoSuchPrefix := err != isDirErr && errors.Is(err, fs.ErrNotExist)
	if cannotList || isNoSuchPrefix {
		return f, nil
	}
	return f, err
}
