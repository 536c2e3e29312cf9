package webdataset

import (
	"cmp"
	"fmt"
	"hash/crc32"
	"io"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// layout lists the sample files of an archive, in order to compare its directories once all of them are known.
type layout struct {
	files []*listedFile // in archive order
}

// listedFile describes a sample file.
type listedFile struct {
	name         string // cleaned by cleanName
	column       string
	offset, size int64 // see tarMember
	segment      int
	checksum     uint32 // of the bytes that Write has received
}

// Write implements io.Writer by updating f.checksum.
func (f *listedFile) Write(b []byte) (int, error) {
	f.checksum = crc32.Update(f.checksum, crc32.IEEETable, b)
	return len(b), nil
}

// split returns the file's directory, which is empty or ends in a slash, and its name up to the first dot.
func (f *listedFile) split() (dir, stem string) { return splitStem(f.name) }

func splitStem(name string) (dir, stem string) {
	dir, base := path.Split(name)
	stem, _, _ = strings.Cut(base, ".")
	return dir, stem
}

// add lists m. If its contents cannot be read again later, the returned member computes their checksum as they are read.
func (l *layout) add(m tarMember) tarMember {
	f := &listedFile{name: cleanName(m.name), column: m.column, offset: m.offset, size: m.size, segment: m.segment}
	l.files = append(l.files, f)
	if m.offset < 0 {
		m.content = io.TeeReader(m.content, f)
	}
	return m
}

// byDir returns the files of each directory, and the sorted names of the directories.
func (l *layout) byDir() (files map[string][]*listedFile, dirs []string) {
	files = map[string][]*listedFile{}
	for _, f := range l.files {
		dir, _ := f.split()
		files[dir] = append(files[dir], f)
	}
	return files, slices.Sorted(maps.Keys(files))
}

// findSeparatedSamples returns a doubt if two directories seem to hold different parts of the same samples, and otherwise
// nil.
func (l *layout) findSeparatedSamples() *note.Doubt {
	files, dirs := l.byDir()
	if len(dirs) < 2 {
		return nil
	}
	a, b, found := findComplementaryDirs(files, dirs)
	if !found {
		a, b, found = l.findMaskDirs()
	}
	if !found {
		return nil
	}
	return &note.Doubt{
		Cause: fmt.Sprintf("the files in %q and %q seem to belong to the same samples, but would be read as separate rows",
			cmp.Or(a, "./"), cmp.Or(b, "./")),
		Advice: "to group files into one sample, put them in one directory with the same name up to the first dot (7.jpg, 7.txt, 7.mask.png)",
	}
}

// findComplementaryDirs returns two directories whose files mostly have the same names, but hold different types of data,
// as images/7.jpg and labels/7.txt do. Classes whose images merely differ in format do not count.
func findComplementaryDirs(files map[string][]*listedFile, dirs []string) (a, b string, found bool) {
	type contents struct {
		dir          string
		stems, types map[string]bool
		hasInputs    bool // whether there are media files or arrays
	}
	firstWithStem := map[string]*contents{}
	for _, dir := range dirs {
		c := &contents{dir: dir, stems: map[string]bool{}, types: map[string]bool{}}
		for _, f := range files[dir] {
			_, stem := f.split()
			ext := path.Ext("." + format.TrimCompression(f.column))
			media := format.MediaTypeOf(ext)
			c.hasInputs = c.hasInputs || media != nil || ext == ".npy"
			if media != nil {
				ext = media.Column
			}
			c.stems[stem], c.types[ext] = true, true
		}
		shared := map[*contents]int{}
		for _, stem := range slices.Sorted(maps.Keys(c.stems)) {
			other := firstWithStem[stem]
			if other == nil {
				firstWithStem[stem] = c
				continue
			}
			shared[other]++
			if 2*shared[other] > max(len(c.stems), len(other.stems)) && (c.hasInputs || other.hasInputs) && countShared(c.types, other.types) == 0 {
				return other.dir, dir, true
			}
		}
	}
	return "", "", false
}

// findMaskDirs returns two directories that contain images and their masks or labels. It ignores samples of several files,
// because they have a label of their own.
func (l *layout) findMaskDirs() (imageDir, maskDir string, found bool) {
	keyOf := func(name string) string {
		dir, stem := splitStem(name)
		return name[:len(dir)+len(stem)]
	}
	files, numFiles, areArrays := make([]source.File, len(l.files)), map[string]int{}, true
	for i, f := range l.files {
		files[i].Name = f.name
		numFiles[keyOf(f.name)]++
		areArrays = areArrays && (f.column == "npy" || f.column == "npz")
	}
	isSingle := func(name string) bool { return numFiles[keyOf(name)] == 1 }
	images, masks, found := format.FindMaskDirs(files, func(f source.File) string { return f.Name }, isSingle, areArrays)
	if found {
		imageDir, _ = path.Split(images.Files[0].Name)
		maskDir, _ = path.Split(masks.Files[0].Name)
	}
	return imageDir, maskDir, found
}

// countShared returns the size of the intersection of two sets.
func countShared(a, b map[string]bool) (n int) {
	for key := range a {
		if b[key] {
			n++
		}
	}
	return n
}
