package storage

import (
	"context"
	"os"
	"reflect"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/encoding/stabletext"
	"github.com/shardfeed/shardfeed/internal/files/disk"
	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/storage/discover"
	"github.com/shardfeed/shardfeed/internal/storage/format"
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

// describe formats the nonzero options that affect the rows, as space-separated Name=value pairs. Fields added to
// Options are included automatically, unless this method clears them.
func (o Options) describe() string {
	o.Cache = ""
	o.CacheSize = 0
	o.CopyFiles = false
	o.KeepDownloads = false
	o.Checksums = false
	o.Lists = nil
	o.Snapshot = nil
	o.Timeout = 0
	var set []string
	for field, value := range reflect.ValueOf(o).Fields() {
		switch value.Kind() {
		case reflect.Func, reflect.Interface, reflect.Pointer:
			continue
		case reflect.Map, reflect.Slice:
			if value.Len() == 0 {
				continue
			}
		}
		if field.IsExported() && !value.IsZero() {
			set = append(set, field.Name+"="+strings.TrimPrefix(stabletext.Sprintf("%#v", value), field.Type.String()))
		}
	}
	return strings.Join(set, " ")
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
