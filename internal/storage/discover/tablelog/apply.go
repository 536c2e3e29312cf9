package tablelog

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"path"
	"slices"

	"github.com/shardfeed/shardfeed/internal/storage/discover/filelist"
	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// Assign gives each table its data files among files, which must be sorted by name. A file belongs to the innermost
// table. If a directory has several logs, as after a conversion, only one of them decides which files are
// live. listedDir is the dataset's path with a final slash if isDir is set.
func Assign(tables []*Table, files []source.File, listedDir string, isDir bool) {
	// The root of a table with a workDir is above every relative path, and markers are the weakest kind of log.
	depth := func(t *Table) int {
		if t.kind.logDir == "" {
			return math.MinInt
		}
		return len(t.dir) - len(t.workDir)
	}
	tables = slices.Clone(tables)
	slices.SortStableFunc(tables, func(a, b *Table) int {
		return cmp.Or(cmp.Compare(depth(b), depth(a)), cmp.Compare(a.kind.priority, b.kind.priority))
	})
	owners := map[string]*Table{}
	for _, t := range tables {
		t.isWhole = t.isListed && isDir && len(t.dir) >= len(listedDir)
		t.data = source.Filter(t.filesBelow(files), func(f *source.File) bool {
			if !t.kind.mayBeData(path.Base(f.Name)) {
				return false
			}
			owner := owners[f.Name]
			if owner == nil {
				owners[f.Name] = t
			}
			return owner == nil || owner.dir == t.dir && t.kind.filter == nil
		})
	}
}

// mayBeData reports whether the named file in a table's directory may contain its rows.
func (k *tableFormat) mayBeData(name string) bool {
	switch path.Ext(name) {
	case ".parquet":
		return true
	case "", ".parq", ".pq": // a table that was converted from Hive, for example, keeps names such as 000000_0
		listsAdoptedFiles := k.adoptsFiles && k.filter != nil
		return !k.onlyParquet || listsAdoptedFiles && !source.IsAuxiliary(name)
	}
	return !k.onlyParquet
}

// Filter reads the log of t, and returns the names of the data files that do not count. If the log cannot be read, the
// result is empty, and Doubt reports why.
func (t *Table) Filter(ctx context.Context) (outdated []string) {
	if len(t.data) == 0 || t.logErr != nil || t.kind.filter == nil {
		return nil
	}
	if outdated, t.logErr = t.kind.filter(ctx, t); t.logErr != nil {
		t.missing = nil
		return nil
	}
	return outdated
}

// Missing returns the sorted names of the live files that Filter has not found. They may be outside the dataset's path.
func (t *Table) Missing() []string {
	names := make([]string, len(t.missing))
	for i, rel := range t.missing {
		names[i] = t.nameOf(rel)
	}
	slices.Sort(names)
	return names
}

// Contains reports whether t has a log, and any of the selected files is one of its data files. selected must be
// sorted by name.
func (t *Table) Contains(selected []source.File) bool {
	hasLog := t.kind.logDir != "" || t.log != nil || t.logErr != nil
	return hasLog && len(t.dataAmong(selected)) > 0
}

func (t *Table) dataAmong(selected []source.File) []source.File {
	return filelist.Subtract(t.data, filelist.Subtract(t.data, selected))
}

// Doubt returns the reason why the selected files of t may not contain the table's current rows, or nil if they do.
// selected must be sorted by name.
func (t *Table) Doubt(ctx context.Context, notes note.Sink, selected []source.File) *note.Doubt {
	if selected = t.dataAmong(selected); len(selected) == 0 {
		return nil
	}
	if t.logErr != nil {
		return &note.Doubt{
			Cause:  fmt.Sprintf("%s: cannot tell which files of this %s are current: %v", t.Path(), t.kind.name, t.logErr),
			Advice: "make the log complete and readable, or " + t.kind.advice,
		}
	}
	if t.kind.check == nil {
		return nil
	}
	if err := t.kind.check(ctx, notes, t, selected); err != nil {
		return &note.Doubt{
			Cause:  fmt.Sprintf("%s: reading this %s as plain Parquet files may return wrong rows: %v", t.Path(), t.kind.name, err),
			Advice: t.kind.advice,
		}
	}
	return nil
}

func parquetFiles(files []source.File) []source.File {
	return slices.DeleteFunc(slices.Clone(files), func(f source.File) bool { return path.Ext(f.Name) != ".parquet" })
}
