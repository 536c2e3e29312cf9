package storage

import (
	"context"
	"crypto/sha256"
	"fmt"
	"iter"
	"os"
	"path/filepath"
	"slices"

	"github.com/shardfeed/shardfeed/internal/encoding/stabletext"
	"github.com/shardfeed/shardfeed/internal/files/disk"
	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/storage/cache"
	"github.com/shardfeed/shardfeed/internal/storage/discover"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/mapped"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// Origin describes the files and options that determine the rows of a table. Apart from the paths, it is the same
// on every machine, so processes can compare their origins before they share work.
type Origin struct {
	// Options lists the options that are set and affect the rows.
	Options string
	// Files lists the data files, or only the index if the table was opened from one.
	Files []OriginFile
}

// OriginFile is a file of an Origin.
type OriginFile struct {
	Name    string // the name relative to the dataset's directory or prefix
	Size    int64
	Path    string // the path of a local data file, or ""
	Version string // the version of any other file, such as its ETag
}

// Origin returns the files and options that the table was opened with.
func (t *Table) Origin() Origin { return t.origin() }

// ExplicitFormat returns the Options.Format that the table was opened with, or that its index was built with. It
// returns "" if the format was detected.
func (t *Table) ExplicitFormat() string { return t.explicitFormat }

func explicitFormat(found *discover.Found, opts Options) string {
	if found.Index != nil {
		return found.Index.Options.Format
	}
	return opts.Format
}

// Stamp returns a hash that changes if one of the local files is written or replaced. It does so even if the size
// and modification time are preserved. Copies of the files have a different stamp.
func (o Origin) Stamp() (string, error) {
	var paths []string
	for _, f := range o.Files {
		if f.Path != "" {
			paths = append(paths, f.Path)
		}
	}
	return disk.Stamp(paths...)
}

// lazyOrigin returns a function that builds the dataset's Origin on demand, because an Origin can be large and is
// rarely needed.
func lazyOrigin(found *discover.Found, opts Options) func() Origin {
	options := opts.describe()
	if found.Index != nil {
		index := OriginFile{Name: "index", Version: found.Index.Sum}
		return func() Origin { return Origin{options, []OriginFile{index}} }
	}
	set := format.Set{Files: found.Files, Options: opts.CacheOptionsFor(found).Format}
	kind := found.Format
	dir, _ := os.Getwd() // if this fails, no relative path could have been opened
	return func() Origin {
		o := Origin{Options: options}
		for _, f := range slices.Concat(set.Files, format.FindSidecars(opts.Context, kind, set)) {
			file := OriginFile{Name: f.Below(), Size: f.Size}
			if source.IsRemote(f.Name) || f.Absent() {
				file.Version = f.Version()
			} else {
				file.Path = slashpath.Resolve(dir, f.Name)
			}
			o.Files = append(o.Files, file)
		}
		return o
	}
}

// CheckUnchanged returns an error if one of the local files of [Table.Origin] was written or replaced after the table
// was opened. It compares sizes and timestamps, so a change of permissions may count too. It ignores files that are
// missing or inaccessible.
func (t *Table) CheckUnchanged(ctx context.Context) error {
	if t.opened == nil {
		return nil
	}
	return t.opened.CheckUnchanged(ctx)
}

// Files yields the name and size of each data file, in row order. The results are the same on every machine,
// with or without an index. Names are relative to the dataset's directory or prefix or, for a glob pattern,
// to the directory of the first match.
func (t *Table) Files() iter.Seq2[string, int64] { return t.files }

// Version implements shards.Table.Version.
func (t *Table) Version() string { return t.version }

// Snapshot returns a record of the files found at the table's path, for use as Options.Snapshot. It uses 8 bytes per
// file, or more for a stream. Its format may change between releases. The caller must not modify it.
func (t *Table) Snapshot() []byte { return t.snapshot }

func computeVersion(rows mapped.Reader, files []source.File, opts Options) string {
	hash, key := sha256.New(), cache.Identity(rows)
	stabletext.Fprintf(hash, "%q %d %v %q %q\n", key, opts.MaxLength, opts.Fill, opts.FillText, opts.Matrices)
	// MaxLength also truncates these columns
	if lists := opts.readOptions().AsLists; opts.MaxLength > 0 && len(lists) > 0 && !opts.Whole {
		stabletext.Fprintf(hash, "%q\n", slices.Compact(slices.Sorted(slices.Values(lists))))
	}
	if key == "" {
		dir, _ := os.Getwd() // if this fails, no relative path could have been opened
		for _, f := range files {
			if !filepath.IsAbs(f.Name) {
				f.Name = slashpath.Join(dir, f.Name)
			}
			stabletext.Fprintf(hash, "%q %d %q\n", slashpath.Clean(f.Name), f.Size, f.Version())
		}
	}
	return fmt.Sprintf("%.16x", hash.Sum(nil))
}

// Listing describes the files of a dataset. It lets the processes of Python's shardfeed.write divide the
// files among themselves without counting the rows first.
type Listing struct {
	// Uncounted reports whether [Open] would have to read all files to count their rows.
	Uncounted bool
	Files     int
	Bytes     int64
	Snapshot  []byte // see Options.Snapshot
	Version   string // changes with the names, sizes and versions of the files
	Stamp     string // see Origin.Stamp
}

// List finds the files of a dataset as [Open] does, without decoding them. It is used by the Python package.
func List(path string, opts Options) (Listing, error) {
	found, err := findFiles(path, &opts)
	defer source.Release(opts.Context)
	if err != nil {
		return Listing{}, err
	}
	l := Listing{Snapshot: found.Snapshot, Version: computeVersion(nil, found.Files, opts)}
	if found.Index != nil {
		l.Version = found.Index.Sum
	}
	l.Uncounted = found.Format != nil && found.Format.Uncounted && found.Counts == nil
	for _, size := range found.FileSizes() {
		l.Files++
		l.Bytes += size
	}
	l.Stamp, err = lazyOrigin(found, opts)().Stamp()
	return l, err
}
