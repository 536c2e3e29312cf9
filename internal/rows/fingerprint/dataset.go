package fingerprint

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"hash"
	"io"
	"path"

	"github.com/shardfeed/shardfeed/internal/files/slashpath"
)

// This file computes the fingerprint of an open dataset, and classifies a change to its files.

// Listing gives access to the files of one table, in the order of their rows.
type Listing struct {
	Len int
	// File returns the path or URL of file i, with forward slashes, and its size.
	File func(i int) (name string, size int64)
	// Base is the prefix that File omits from the names in an index, or "".
	Base string
	// Stem returns a file name without its extension and compression suffix.
	Stem func(name string) string
	// Hash opens file i, and returns the result of hash. On a network mount, it may return the result that it has cached
	// for the same kind and file. It is nil for remote files and the files of an index, which are not read.
	Hash func(i int, kind string, hash func(io.ReaderAt) ([]byte, error)) ([]byte, error)
}

// Dataset is the fingerprint of an open source. It can also compare a part of the source's files with a saved
// fingerprint. The zero value has no files.
type Dataset struct {
	Source
	listings []*Listing
	classes  map[string][]string
	warn     func(string)
}

// New returns the fingerprint of the given tables, which together have the given number of rows. classes has the
// class or category names by column. warn receives a warning if a file cannot be read, in which case the fingerprint
// has only the names and sizes.
func New(listings []*Listing, rows int, classes map[string][]string, warn func(string)) Dataset {
	d := Dataset{listings: listings, classes: classes, warn: warn}
	files := 0
	for _, listing := range listings {
		files += listing.Len
	}
	if files > 0 {
		d.Source = d.hashFirst(files)
		d.rows, d.Source.classes = rows, hashClasses(classes)
	}
	return d
}

// hashFirst returns the fingerprint of the first n files, without rows and classes.
func (d Dataset) hashFirst(n int) Source {
	sizes, names, stems := newHasher(), newHasher(), newHasher()
	left := n
	for _, listing := range d.listings {
		count := min(left, listing.Len)
		left -= count
		directory := listing.commonDirectory(count)
		for i := range count {
			name, size := listing.File(i)
			sizes.addNumber(size)
			names.addText(path.Base(name))
			stems.addText(listing.Stem(name[len(directory):]))
		}
	}
	return Source{files: n, sizes: sizes.sum(), contents: d.hashExcerpts(n), names: names.sum(), stems: stems.sum()}
}

// commonDirectory returns the longest directory prefix of the first n files, including its final slash.
func (l *Listing) commonDirectory(n int) (directory string) {
	for i := range n {
		name, _ := l.File(i)
		if i == 0 {
			directory = name
		}
		directory = slashpath.CommonDir([]string{directory, name})
	}
	return directory
}

// Change describes how the files of a source differ from a saved fingerprint. The zero value means that they are the
// same, or that either side is unknown.
type Change struct {
	Mismatch string // see Source.Mismatch
	// Appended is true if the list begins with the saved files, unchanged.
	Appended bool
	// KeepsRows is true if the number of rows is unchanged, and the files were only appended to, or have their old
	// names apart from the extensions. That is so after a repair, or a conversion to another format.
	KeepsRows bool
	// Renumbered names a column in which a class or category has a different number than before, or is "".
	Renumbered string
}

// ChangeSince compares d with the fingerprint that an earlier run has saved.
func (d Dataset) ChangeSince(saved Source) Change {
	c := Change{Mismatch: saved.Mismatch(d.Source)}
	if c.Mismatch == "" {
		return c
	}
	c.Appended = d.files > saved.files && d.rows >= saved.rows && saved.Mismatch(d.hashFirst(saved.files)) == ""
	c.KeepsRows = d.rows == saved.rows && (c.Appended || d.stems == saved.stems)
	c.Renumbered = renumberedColumn(saved.classes, d.classes)
	return c
}

// HasSameSizes reports whether s and other have equally many files of the same sizes.
func (s Source) HasSameSizes(other Source) bool {
	return s.files == other.files && s.sizes == other.sizes
}

// hasher computes a short hash of many small values.
type hasher struct {
	hash   hash.Hash
	buffer []byte // collects values, since each write to the hash has a fixed cost
}

func newHasher() *hasher { return &hasher{hash: sha256.New()} }

func (h *hasher) addNumber(n int64) {
	h.buffer = binary.AppendVarint(h.buffer, n)
	if len(h.buffer) >= 4096 {
		h.hash.Write(h.buffer)
		h.buffer = h.buffer[:0]
	}
}

func (h *hasher) addText(text string) {
	h.buffer = append(h.buffer, text...)
	h.addNumber(int64(len(text)))
}

func (h *hasher) sum() string {
	h.hash.Write(h.buffer)
	return fmt.Sprintf("%.4x", h.hash.Sum(nil))
}
