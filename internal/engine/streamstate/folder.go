package streamstate

import (
	"path"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/storage"
)

// A checkpoint identifies the files of a stream by their names relative to a common directory, so that the data can be
// moved. This file chooses that directory.

// commonFolder returns the deepest directory that contains all files, with a trailing slash, or "" if there is none.
func commonFolder(files []storage.StreamFile) string {
	folder, _ := path.Split(files[0].Name)
	for _, f := range files {
		for !strings.HasPrefix(f.Name, folder) {
			folder, _ = path.Split(folder[:len(folder)-1]) // go up one level: d/a/ becomes d/
		}
	}
	return folder
}

// makeNamesRelative returns a copy of files with names relative to folder. For example, relative to d/a/, the name
// d/a/1 becomes 1, and d/b/2 becomes ../../d/b/2.
func makeNamesRelative(folder string, files []storage.StreamFile) []storage.StreamFile {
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

// baseDirectory returns the directory to strip from the names in files before comparing them with the saved digest.
// This is normally their common directory.
//
// Adding or removing files can change the common directory, however. If d/a/1 and d/b/2 were saved and the second was
// deleted, a/1 would become 1 and look like a new file. In that case the saved directory, saved.Folder, is returned.
func (saved *fileListDigest) baseDirectory(files []storage.StreamFile) string {
	common := commonFolder(files)
	inFolder := func(f storage.StreamFile) bool { return strings.HasPrefix(f.Name, saved.Folder) }
	if !slices.ContainsFunc(files, inFolder) { // the data has moved
		return common
	}
	diff := saved.compare(makeNamesRelative(common, files))
	if noFileLooksNew := len(diff.unsupported) == 0; noFileLooksNew {
		return common
	}
	return saved.Folder
}
