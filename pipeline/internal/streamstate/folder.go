package streamstate

import (
	"path"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/shards"
)

// A saved state identifies the files of a stream by their names relative to a common directory, so that the data can
// be moved. This file chooses that directory.

// commonFolder returns the longest prefix of all names that ends with a slash, or "".
func commonFolder(files []shards.StreamFile) string {
	folder, _ := path.Split(files[0].Name)
	for _, f := range files {
		for !strings.HasPrefix(f.Name, folder) {
			folder, _ = path.Split(folder[:len(folder)-1]) // go up one level: d/a/ becomes d/
		}
	}
	return folder
}

// makeNamesRelative returns a copy of files with the names made relative to a directory. Relative to d/a/, the name d/a/1
// becomes 1. A name outside the directory first climbs all the way up, so d/b/2 becomes ../../d/b/2.
func makeNamesRelative(folder string, files []shards.StreamFile) []shards.StreamFile {
	files = slices.Clone(files)
	for i, f := range files {
		if name, ok := strings.CutPrefix(f.Name, folder); ok {
			files[i].Name = name
		} else {
			files[i].Name = strings.Repeat("../", strings.Count(folder, "/")) + f.Name
		}
	}
	return files
}

// baseDirectory returns the directory that the current file names must be made relative to, so that they can be
// compared with l, the saved fingerprint of the files. That is normally their common directory.
//
// But adding or removing files can change the common directory: if d/a/1 and d/b/2 were saved and the second is
// gone, it is d/a/ instead of d/. The saved name a/1 would become 1 and look like a new file, so the saved
// directory, l.Folder, is used instead.
func (l *fileListDigest) baseDirectory(files []shards.StreamFile) string {
	common := commonFolder(files)
	inFolder := func(f shards.StreamFile) bool { return strings.HasPrefix(f.Name, l.Folder) }
	if !slices.ContainsFunc(files, inFolder) { // the data has moved
		return common
	}
	diff := l.compare(makeNamesRelative(common, files))
	if noFileLooksNew := len(diff.unsupported) == 0; noFileLooksNew {
		return common
	}
	return l.Folder
}
