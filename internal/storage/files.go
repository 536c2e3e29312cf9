package storage

import (
	"context"
	"io"
	"iter"
	"path"
	"path/filepath"
	"strings"

	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/rows/fingerprint"
	"github.com/shardfeed/shardfeed/internal/storage/discover"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// Files yields the name and size of each data file, in row order. The results are the same on every machine,
// with or without an index. Names are relative to the dataset's directory or prefix or, for a glob pattern,
// to the directory of the first match.
func (t *Table) Files() iter.Seq2[string, int64] { return t.files }

// newFingerprintListing returns the files that a saved position's fingerprint covers.
func newFingerprintListing(ctx context.Context, found *discover.Found) *fingerprint.Listing {
	if x := found.Index; x != nil && x.NumListed() > 0 {
		inventory := x.Files
		file := func(i int) (string, int64) { return inventory.Names[i], inventory.Sizes[i] }
		return &fingerprint.Listing{Len: x.NumListed(), File: file, Base: inventory.Base, Stem: trimExtension}
	}
	files := found.Files
	listing := &fingerprint.Listing{Len: len(files), Stem: trimExtension}
	listing.File = func(i int) (string, int64) { return files[i].Name, files[i].Size }
	// On a mounted bucket, each excerpt would start a download of many megabytes.
	if len(files) > 0 && !isRemote(found) && !source.MountOf(ctx, files[0].Name).Bucket {
		listing.Hash = func(i int, kind string, hash func(io.ReaderAt) ([]byte, error)) ([]byte, error) {
			return source.CachedIfMounted(ctx, kind, files[i], func() ([]byte, error) {
				file, err := source.Open(ctx, files[i])
				if err != nil {
					return nil, err
				}
				defer file.Close()
				return hash(file)
			})
		}
	}
	return listing
}

// trimExtension returns name without its extension and compression suffix. An extension begins with a letter and has
// no punctuation, so the numbers in log.20260301 and train.tfrecord-00001 are kept.
func trimExtension(name string) string {
	name = format.TrimCompression(name)
	extension := strings.TrimPrefix(path.Ext(name), ".")
	if extension == "" || extension[0] <= '9' || strings.ContainsAny(extension, "-_") {
		return name
	}
	return name[:len(name)-len(extension)-1]
}

func listFiles(found *discover.Found) iter.Seq2[string, int64] {
	if x := found.Index; x != nil && x.NumListed() > 0 {
		inventory := x.Files
		elements := strings.Split(inventory.Names[0], "/")
		firstRelative := path.Join(elements[max(0, len(elements)-max(1, inventory.Depths[0])):]...)
		return relativeFiles(x.NumListed(), firstRelative, func(i int) (string, int64) { return inventory.Names[i], inventory.Sizes[i] })
	}
	files := found.Files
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
