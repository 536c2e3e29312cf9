package discover

import (
	"iter"
	"path"
	"path/filepath"
	"strings"

	"github.com/shardfeed/shardfeed/internal/base/lazy"
	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/storage/index/manifest"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// IsRemote reports whether the dataset's files have to be downloaded.
func (d *Found) IsRemote() bool {
	return len(d.Files) > 0 && source.IsRemote(d.Files[0].Name) || d.Index != nil && source.IsRemote(d.Index.Located.Dir())
}

// LookUp returns the entry of d.Files for each of the given names, in the same order. An unknown name yields
// a zero File.
func (d *Found) LookUp(names []string) []source.File {
	byName := map[string]source.File{}
	for _, f := range d.Files {
		byName[f.Name] = f
	}
	files := make([]source.File, len(names))
	for i, name := range names {
		files[i] = byName[name]
	}
	return files
}

// FirstFileName returns the name of the dataset's first file, or "" if it has no files.
func (d *Found) FirstFileName() string {
	if x := d.Index; x != nil && x.NumListed() > 0 {
		return x.Located.Dir() + x.Files.Names[0]
	}
	if len(d.Files) > 0 {
		return d.Files[0].Name
	}
	return ""
}

// LostShards returns the row count of each missing shard, keyed by file name.
func (d *Found) LostShards() map[string]int {
	lost := map[string]int{}
	for _, f := range d.Files {
		if f.Absent() {
			index, _ := d.Manifests.ForFile(f.Name) // the manifest was already read successfully
			lost[f.Name] = index.Find(f.Name).Rows
		}
	}
	return lost
}

// FileSizes implements storage.Table.Files.
func (d *Found) FileSizes() iter.Seq2[string, int64] {
	if x := d.Index; x != nil && x.NumListed() > 0 {
		inventory := x.Files
		elements := strings.Split(inventory.Names[0], "/")
		firstRelative := path.Join(elements[max(0, len(elements)-max(1, inventory.Depths[0])):]...)
		return relativeFiles(x.NumListed(), firstRelative, func(i int) (string, int64) { return inventory.Names[i], inventory.Sizes[i] })
	}
	files := d.Files
	if len(files) == 0 {
		return relativeFiles(0, "", nil)
	}
	return relativeFiles(len(files), files[0].Below(), func(i int) (string, int64) { return files[i].Name, files[i].Size })
}

// relativeFiles yields the name and size of n files, with each name made relative to the dataset root. file returns
// the full name and size of the i'th file. firstRelative is the relative name of file 0, which determines the root.
func relativeFiles(n int, firstRelative string, file func(i int) (name string, size int64)) iter.Seq2[string, int64] {
	return func(yield func(string, int64) bool) {
		if n == 0 {
			return
		}
		first, _ := file(0)
		firstDir, relativeDir := slashpath.Dir(first), slashpath.Dir(firstRelative)
		for i := range n {
			name, size := file(i)
			relative, err := slashpath.Rel(firstDir, name)
			if err != nil { // one path is absolute and the other is relative
				relative = filepath.Base(name)
			}
			if !yield(slashpath.Join(relativeDir, relative), size) {
				return
			}
		}
	}
}

// shardNamePattern matches the names of the shard files that shardfeed writes or uploads.
var shardNamePattern = lazy.Regexp(`^part-\d{5,}(-\d{6,}-` + manifest.TokenPattern + `)?\.arrow$`)

// IsWrittenByShardfeed reports whether the dataset's Arrow files were written by shardfeed. The files contain no
// marker, so it looks for an index.json. It also checks the first file's name, because opening through an index file
// or glob pattern bypasses index.json.
func (d *Found) IsWrittenByShardfeed() bool {
	for _, index := range d.Manifests.ByDir {
		if index != nil {
			return true
		}
	}
	return shardNamePattern().MatchString(filepath.Base(d.FirstFileName()))
}
