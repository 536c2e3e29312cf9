package view

import (
	"crypto/sha256"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"reflect"

	"github.com/shardfeed/shardfeed/internal/encoding/stabletext"
	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/remote/scheme"
	"github.com/shardfeed/shardfeed/internal/rows/skipping"
)

// This file recognizes the same stored row in different parts of a tree. Each leaf opens its data separately, so two
// leaves may read the same files, or have some files in common. Rows are compared by location, never by value.

// rowID identifies a stored row, a packed row or a bucket: it is number index in a table, file or grouping.
type rowID struct{ space, index int }

// rowSet is a set of rowIDs, indexed by space.
type rowSet []skipping.Bits

func (s rowSet) has(id rowID) bool { return id.space < len(s) && s[id.space].Has(id.index) }

func (s *rowSet) add(id rowID) {
	for len(*s) <= id.space {
		*s = append(*s, nil)
	}
	bits := &(*s)[id.space]
	if missing := id.index/8 + 1 - len(*bits); missing > 0 {
		*bits = append(*bits, make([]byte, missing)...)
	}
	bits.Add(id.index)
}

// rowIdentifier assigns a rowID to the samples of the leaves and groupings of a tree.
type rowIdentifier struct {
	spaces  map[any]int  // the number of each space, by a key that describes it
	spaceOf map[*Set]int // leaves or groupings with the same samples have the same space
	// byFile has the spaces of the leaves that share only some of their files. Their rows are identified by file.
	byFile       map[int]bool
	hasSameLeaf  bool              // whether two leaves have the same space
	resolvedDirs map[string]string // caches resolveFile
}

// fileKey identifies the rows of one file.
type fileKey struct {
	path    string
	options string // the options that choose which of the file's contents are rows
}

func newRowIdentifier(root *Set) *rowIdentifier {
	r := &rowIdentifier{spaces: map[any]int{}, spaceOf: map[*Set]int{}, byFile: map[int]bool{}, resolvedDirs: map[string]string{}}
	leaves := root.findNodes(isLeaf)
	if len(leaves) == 1 {
		r.spaceOf[leaves[0]] = r.space(leaves[0])
	} else {
		r.compareLeaves(leaves)
	}
	for _, grouping := range root.findNodes(isGrouping) {
		// The properties record each selection, and a checksum of the plan.
		key := fmt.Sprint(grouping.Properties())
		for _, leaf := range grouping.findNodes(isLeaf) {
			key += fmt.Sprint(" ", r.spaceOf[leaf])
		}
		r.spaceOf[grouping] = r.space(key)
	}
	return r
}

// space returns the number of the space with the given key.
func (r *rowIdentifier) space(key any) int {
	number, isKnown := r.spaces[key]
	if !isKnown {
		number = len(r.spaces)
		r.spaces[key] = number
	}
	return number
}

// compareLeaves assigns a space to each leaf, and finds the leaves that share some of their files.
func (r *rowIdentifier) compareLeaves(leaves []*Set) {
	firstReader := map[fileKey]int{} // the space of the first leaf that reads each file
	for _, leaf := range leaves {
		key, files := r.describeLeaf(leaf)
		_, isRepeated := r.spaces[key]
		r.hasSameLeaf = r.hasSameLeaf || isRepeated
		space := r.space(key)
		r.spaceOf[leaf] = space
		for _, file := range files {
			if other, isRead := firstReader[file]; !isRead {
				firstReader[file] = space
			} else if other != space {
				r.byFile[other], r.byFile[space] = true, true
			}
		}
	}
}

// describeLeaf returns a key that is equal for leaves with the same rows in the same order, and the leaf's files.
func (r *rowIdentifier) describeLeaf(leaf *Set) (key any, files []fileKey) {
	t := leaf.table
	if t.isCustom() {
		return t.customSource().identity, nil
	}
	listing := t.fileTraits().Files
	if t.stream != nil || listing == nil {
		return leaf, nil
	}
	hash := sha256.New()
	stabletext.Fprintf(hash, "%d %q %q", leaf.numSamples, t.opts.Split, t.opts.Config)
	options := t.rowOptions()
	for i := range listing.Len {
		name, _ := listing.File(i)
		files = append(files, fileKey{r.resolveFile(listing.Base + name), options})
		stabletext.Fprintf(hash, "%q %q", files[i].path, options)
	}
	return [sha256.Size]byte(hash.Sum(nil)), files
}

// rowOptions describes the options with which two tables can read different rows from the same file.
func (t *sourceTable) rowOptions() string {
	o := t.opts
	text := fmt.Sprint(o.Field, "/", o.Orient, o.CSV, o.Matrices, o.Tokens, o.Documents)
	if t.readMode.isPacked() { // two columns of one row are different documents
		text += t.tokenColumn
	}
	return text
}

// resolveFile returns the absolute path of a local file, without symbolic links to directories. It returns a URL as is.
func (r *rowIdentifier) resolveFile(name string) string {
	if scheme.IsURL(name) {
		return name
	}
	dir, base := path.Split(name)
	resolved, isKnown := r.resolvedDirs[dir]
	if !isKnown {
		workDir, _ := os.Getwd() // if this fails, no relative path could have been opened
		resolved = slashpath.Clean(slashpath.Resolve(workDir, dir))
		// An error is harmless: a directory that cannot be resolved, such as one in an archive, is compared by name.
		if target, err := filepath.EvalSymlinks(resolved); err == nil {
			resolved = slashpath.Clean(target)
		}
		r.resolvedDirs[dir] = resolved
	}
	return resolved + "/" + base
}

// hasOverlap reports whether any two leaves have rows in common.
func (r *rowIdentifier) hasOverlap() bool { return r.hasSameLeaf || len(r.byFile) > 0 }

// mayShareRows reports whether a and b may contain the same stored row.
func (r *rowIdentifier) mayShareRows(a, b *Set) bool {
	for _, x := range a.findNodes(isLeaf) {
		for _, y := range b.findNodes(isLeaf) {
			first, second := r.spaceOf[x], r.spaceOf[y]
			if first == second || r.byFile[first] && r.byFile[second] {
				return true
			}
		}
	}
	return false
}

// identify returns the ID of a sample of s, and the leaf or grouping that contains it.
func (r *rowIdentifier) identify(s *Set, sample int) (rowID, *Set, error) {
	node, row := s.resolveSample(sample)
	space := r.spaceOf[node]
	if !r.byFile[space] {
		return rowID{space, row}, node, nil
	}
	file, rowInFile, err := node.table.Locate(row)
	return rowID{r.space(fileKey{r.resolveFile(file), node.table.rowOptions()}), rowInFile}, node, err
}

// describeSample names a sample of s for a message, as in "row 7 of web.parquet".
func (s *Set) describeSample(sample int) string {
	node, row := s.resolveSample(sample)
	kind := "row"
	if node.isBucketed {
		kind = "bucket"
	} else if node.Packed() {
		kind = "packed row"
	}
	return fmt.Sprintf("%s %d of %s", kind, row, node.name)
}

// CustomIdentity returns a comparable value for OpenCustom. Two results are equal only if they stand for the same data.
func CustomIdentity(data Data) any {
	type reference struct {
		dataType reflect.Type // not embedded, because its methods would keep the linker from removing unused code
		address  uintptr
	}
	switch v := reflect.ValueOf(data); {
	case v.Comparable():
		return data
	case v.Kind() == reflect.Slice || v.Kind() == reflect.Map:
		return reference{v.Type(), v.Pointer()}
	}
	return new(byte)
}
