package webdataset

import (
	"cmp"
	"context"
	"fmt"
	"hash/fnv"
	"io"
	"path"
	"slices"
	"strings"
	"unicode"

	"github.com/shardfeed/shardfeed/internal/files/copyname"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/note"
)

const (
	maxComparedPairs = 8 // in one archive
	maxPairsPerCopy  = 4
	// minDistinctSizes is the number of different file sizes that makes two directories suspect whatever their names.
	minDistinctSizes = 8
	// maxCheckedDirs limits the number of directories whose whole trees are compared by name and size.
	maxCheckedDirs = 64
)

// A suspectedCopy is a set of files that repeat the names and sizes of others.
type suspectedCopy struct {
	doubt note.Doubt
	pairs [][2]*listedFile
}

// findCopy returns a doubt if a directory of archive, or one of several concatenated archives, has the same contents as
// another. Otherwise it returns nil.
func (l *layout) findCopy(ctx context.Context, archive *format.File) (*note.Doubt, error) {
	budget := maxComparedPairs
	for _, c := range append(l.suspectSegments(), l.suspectDirs()...) {
		// Small files, such as labels, are often equal by chance.
		slices.SortStableFunc(c.pairs, func(a, b [2]*listedFile) int { return cmp.Compare(b[0].size, a[0].size) })
		n := min(len(c.pairs), maxPairsPerCopy)
		isCopy := n <= budget && c.pairs[0][0].size > 0
		for i := 0; i < n && isCopy; i++ {
			pair := c.pairs[i*max(n, len(c.pairs)/2)/n]
			if err := computeChecksums(ctx, archive, pair); err != nil {
				return nil, err
			}
			isCopy, budget = pair[0].checksum == pair[1].checksum, budget-1
		}
		if isCopy {
			return &c.doubt, nil
		}
	}
	return nil, nil
}

// computeChecksums sets the checksums of the files that [layout.add] left to be read later.
func computeChecksums(ctx context.Context, archive *format.File, pair [2]*listedFile) error {
	if pair[0].offset < 0 && pair[1].offset < 0 {
		return nil
	}
	r, _, err := archive.Open(ctx)
	if err != nil {
		return err
	}
	defer r.Close()
	for _, f := range pair {
		if f.offset < 0 {
			continue
		}
		f.checksum = 0
		if _, err := io.Copy(f, io.NewSectionReader(r, f.offset, f.size)); err != nil {
			return err
		}
	}
	return nil
}

// byName returns the first file with each name.
func (l *layout) byName() map[string]*listedFile {
	files := make(map[string]*listedFile, len(l.files))
	for _, f := range slices.Backward(l.files) {
		files[f.name] = f
	}
	return files
}

// suspectSegments returns the concatenated archives that contain only the names and sizes of earlier ones.
func (l *layout) suspectSegments() (suspects []suspectedCopy) {
	var segments [][]*listedFile
	for _, f := range l.files {
		for len(segments) < f.segment {
			segments = append(segments, nil)
		}
		if f.segment > 0 {
			segments[f.segment-1] = append(segments[f.segment-1], f)
		}
	}
	if segments == nil {
		return nil
	}
	byName := l.byName()
	for _, files := range segments {
		if pairs := pairFiles(files, func(name string) *listedFile { return byName[name] }); pairs != nil {
			suspects = append(suspects, suspectedCopy{pairs: pairs, doubt: note.Doubt{
				Cause:  fmt.Sprintf("one of the concatenated archives is a copy of another, so samples such as %q would be read twice", files[0].name),
				Advice: "concatenate each archive only once",
			}})
		}
	}
	return suspects
}

// suspectDirs returns the directories in which every file has the name and size of a file in another directory.
func (l *layout) suspectDirs() (suspects []suspectedCopy) {
	files, dirs := l.byDir()
	if len(dirs) < 2 {
		return nil
	}
	byName, withListing, checked := l.byName(), map[uint64][]string{}, map[string]bool{}
	for _, dir := range dirs {
		listing, sizes := uint64(0), map[int64]bool{}
		for _, f := range files[dir] {
			h := fnv.New64a()
			fmt.Fprint(h, f.name[len(dir):], "/", f.size)
			listing, sizes[f.size] = listing+h.Sum64(), true
		}
		// With files of a fixed size, all directories have the same listing, so only the nearest ones are tried.
		for _, earlier := range withListing[listing][max(0, len(withListing[listing])-maxComparedPairs):] {
			original, copied, hasCopyName := findRoots(earlier, dir)
			isSuspect := hasCopyName || len(sizes) >= minDistinctSizes
			if !isSuspect || checked[original+"\x00"+copied] || len(checked) == maxCheckedDirs {
				continue
			}
			checked[original+"\x00"+copied] = true
			below := slices.DeleteFunc(slices.Clone(l.files), func(f *listedFile) bool { return !strings.HasPrefix(f.name, copied) })
			if pairs := pairFiles(below, func(name string) *listedFile { return byName[original+name[len(copied):]] }); pairs != nil {
				suspects = append(suspects, suspectedCopy{pairs: pairs, doubt: note.Doubt{
					Cause:  fmt.Sprintf("directory %q is a copy of %q, so its samples would be read twice", copied, cmp.Or(original, "./")),
					Advice: fmt.Sprintf("remove %q from the archive", copied),
				}})
			}
		}
		withListing[listing] = append(withListing[listing], dir)
	}
	return suspects
}

// pairFiles pairs each of files with the file that originalOf returns for its name. It returns nil unless each has an
// original of the same size.
func pairFiles(files []*listedFile, originalOf func(name string) *listedFile) (pairs [][2]*listedFile) {
	for _, f := range files {
		original := originalOf(f.name)
		if original == nil || original == f || original.size != f.size {
			return nil
		}
		pairs = append(pairs, [2]*listedFile{original, f})
	}
	return pairs
}

// findRoots returns the [copyname.Roots] of two directories, the shorter path first.
// hasCopyName reports whether copied lies inside original, or is named after it, like "cat - Copy" or "cat_old".
func findRoots(a, b string) (original, copied string, hasCopyName bool) {
	if len(b) < len(a) {
		a, b = b, a
	}
	a, b = copyname.Roots(a, b)
	if strings.HasPrefix(b, a) {
		return a, b, true
	}
	name, copyName := path.Base(a), path.Base(b)
	suffix, isLonger := strings.CutPrefix(copyName, name)
	addsWord := isLonger && strings.IndexFunc(suffix, func(r rune) bool { return !unicode.IsLetter(r) && !unicode.IsDigit(r) }) == 0
	beforeCopying, _ := copyname.Original(copyName)
	return a, b, addsWord || beforeCopying == name
}
