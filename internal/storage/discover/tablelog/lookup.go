package tablelog

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"iter"
	"maps"
	"math"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/base/parallel"
	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/storage/discover/filelist"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// This file looks for the logs that a listing does not contain, because the path selects a partition or single files.

// maxRemoteLookups is the number of directories that are cheap to look into one by one in object storage.
const maxRemoteLookups = 16

// lookup describes how far the search for logs has to go.
type lookup struct {
	// maxMisses limits the number of unsuccessful requests for the log of one table format.
	maxMisses int
	// patternBase, if not empty, is the directory in which a pattern begins. The pattern's listing contains the logs
	// below that directory, for the formats that have isListedWithData.
	patternBase string
}

// newLookup returns the lookup for files, which were listed from the path name.
func newLookup(name string, files []source.File) lookup {
	l := lookup{maxMisses: math.MaxInt}
	wildcard := strings.IndexAny(name, "*?[")
	isInDir := func(f source.File) bool { return f.Root != f.Name }
	switch {
	case !source.IsRemote(name):
	case wildcard >= 0 && !strings.ContainsAny(name, `{\`):
		l.patternBase, _ = path.Split(name[:wildcard])
	case wildcard < 0 && !slices.ContainsFunc(files, isInDir): // named files are read whatever their log says
		l.maxMisses = maxRemoteLookups
	}
	return l
}

// LookUp returns the tables that contain some of files, apart from the known ones. files were listed from the path
// name, and must be sorted by name.
func LookUp(ctx context.Context, name string, files []source.File, known []*Table) []*Table {
	l := newLookup(name, files)
	files = excludeTables(source.Filter(files, MayBelongToTable), known)
	tables := l.findAllFormats(ctx, files)
	if files = excludeTables(files, tables); len(files) == 0 {
		return tables
	}
	if !source.IsRemote(files[0].Name) && !filepath.IsAbs(files[0].Name) {
		workDir, _ := os.Getwd() // the root may be above it; if this fails, no relative path could have been listed
		for _, t := range l.findAllFormats(ctx, resolveNames(workDir, files)) {
			t.workDir = workDir
			tables = append(tables, t)
		}
	}
	for _, kind := range tableFormats() {
		if kind.logDir == "" && slices.ContainsFunc(files, func(f source.File) bool { return kind.mayHaveWritten(path.Split(f.Name)) }) {
			tables = append(tables, &Table{dir: commonDir(files), kind: kind})
		}
	}
	return tables
}

// commonDir returns the deepest directory that contains all of files, which must be sorted by name.
func commonDir(files []source.File) string {
	return slashpath.CommonDir([]string{files[0].Name, files[len(files)-1].Name})
}

// excludeTables returns the files that are in none of the tables.
func excludeTables(files []source.File, tables []*Table) []source.File {
	for _, t := range tables {
		files = filelist.Subtract(files, filelist.WithPrefix(files, t.dir))
	}
	return files
}

// resolveNames returns files with names that are relative to workDir made absolute, and sorted. It returns files
// itself if workDir is empty.
func resolveNames(workDir string, files []source.File) []source.File {
	if workDir == "" {
		return files
	}
	files = slices.Clone(files)
	for i, f := range files {
		files[i].Name, files[i].Root = slashpath.Join(workDir, f.Name), slashpath.Join(workDir, f.Root)
	}
	slices.SortFunc(files, source.CompareNames)
	return files
}

func (l lookup) findAllFormats(ctx context.Context, files []source.File) (tables []*Table) {
	if len(files) == 0 {
		return nil
	}
	for _, kind := range tableFormats() {
		if kind.logDir != "" {
			tables = append(tables, l.find(ctx, kind, files)...)
		}
	}
	return tables
}

// MayBelongToTable is a quick test for a data file of any table format, on storage that can list directories.
func MayBelongToTable(f *source.File) bool {
	name := f.Name[strings.LastIndexByte(f.Name, '/')+1:]
	isTableData := strings.HasSuffix(name, ".parquet") || strings.HasPrefix(name, "part-")
	return isTableData && !f.Hidden && !strings.HasPrefix(f.Name, "http://") && !strings.HasPrefix(f.Name, "https://")
}

// find returns the tables of format k that contain some of files. Each round looks into the innermost remaining root
// of all directories in parallel, so nothing above a table is requested.
func (l lookup) find(ctx context.Context, k *tableFormat, files []source.File) (tables []*Table) {
	base, pending := commonDir(files), k.firstFileOfEachDir(files)
	isSearched, missesLeft := map[string]bool{}, l.maxMisses
	list := source.List
	if files[0].IsFromCachedListing() { // don't wait for the server once more for each directory
		list = source.ListCached
	}
	for len(pending) > 0 && missesLeft > 0 {
		dataNames := map[string]string{} // the name of one data file for each root of this round
		pending = source.Filter(pending, func(f *source.File) bool {
			for root := range k.possibleRoots(*f, base) {
				if !isSearched[root] && !l.hasListed(k, root) {
					dataNames[root] = cmp.Or(dataNames[root], path.Base(f.Name))
					return true
				}
			}
			return false
		})
		roots := slices.Sorted(maps.Keys(dataNames))
		candidates := make([]Table, min(len(roots), missesLeft))
		_ = parallel.For(ctx, len(candidates), parallel.Requests, func(ctx context.Context, i int) error { // List reports failures
			log, err := list(ctx, roots[i]+k.logDir) // most directories have no log
			candidates[i] = Table{dir: roots[i], kind: k, log: log, logErr: err}
			return nil
		})
		numKnown := len(tables)
		for i, t := range candidates {
			isSearched[roots[i]] = true
			if k.recognizes(t.log) || k.isUnreadableLog(t.dir, dataNames[t.dir], t.logErr) {
				tables = append(tables, &t)
			} else {
				missesLeft--
			}
		}
		pending = excludeTables(pending, tables[numKnown:])
	}
	return tables
}

// hasListed reports whether the listing of a pattern would have contained a log of format k in root.
func (l lookup) hasListed(k *tableFormat, root string) bool {
	isBelowBase := l.patternBase != "" && root != l.patternBase && strings.HasPrefix(root, l.patternBase)
	return isBelowBase && k.isListedWithData
}

// firstFileOfEachDir returns the first file in each directory that could be a data file of format k.
func (k *tableFormat) firstFileOfEachDir(files []source.File) (firsts []source.File) {
	for len(files) > 0 {
		f := files[0]
		files = files[1:]
		if dir, name := path.Split(f.Name); k.mayHaveWritten(dir, name) {
			firsts, files = append(firsts, f), skipFilesIn(files, dir)
		}
	}
	return firsts
}

// isUnreadableLog reports whether err shows that root has a local log of format k, which may not be read or contains a
// broken link. A directory with a common name such as metadata counts only if the name of the data file fits the format
// too.
func (k *tableFormat) isUnreadableLog(root, dataName string, err error) bool {
	failed, ok := errors.AsType[*fs.PathError](err)
	fitsFormat := k.dataName().MatchString(dataName) && !strings.HasPrefix(dataName, "part-") // plain Spark output has UUIDs too
	if !ok || k.isLog != nil && !fitsFormat {
		return false
	}
	isForbidden := failed.Op != "stat" && errors.Is(err, fs.ErrPermission)
	isInsideLog := strings.HasPrefix(slashpath.Clean(failed.Path), slashpath.Clean(root+k.logDir)+"/")
	return isForbidden || isInsideLog
}

// mayHaveWritten reports whether the named file in dir could be a data file of format k. A lookup in object storage
// is slow, so there, a file with any other name counts only if it is in a partition.
func (k *tableFormat) mayHaveWritten(dir, name string) bool {
	if k.onlyParquet && path.Ext(name) != ".parquet" {
		return false
	}
	isWorthALookup := !source.IsRemote(dir) || strings.Contains(dir, "=")
	return k.adoptsFiles && isWorthALookup || k.dataName().MatchString(name)
}

// skipFilesIn returns files without the leading ones that are directly in dir.
func skipFilesIn(files []source.File, dir string) []source.File {
	isElsewhere := func(f source.File) bool { return f.Name[:strings.LastIndexByte(f.Name, '/')+1] != dir }
	if i := slices.IndexFunc(files, isElsewhere); i >= 0 {
		return files[i:]
	}
	return nil
}

// possibleRoots yields the directories above f that could be the root of its table, innermost first. It omits
// partitions other than base, and directories whose log would have been listed.
func (k *tableFormat) possibleRoots(f source.File, base string) iter.Seq[string] {
	dir, _ := path.Split(f.Name)
	listedDir := strings.TrimPrefix(strings.TrimSuffix(f.Root, "/")+"/", "./")
	return func(yield func(string) bool) {
		for root := dir; !strings.HasSuffix(root, "//"); root, _ = path.Split(strings.TrimSuffix(root, "/")) {
			isPartition := root != base && strings.Contains(path.Base(root), "=")
			wasListed := f.Root != f.Name && strings.HasPrefix(root, listedDir)
			isPossible := !isPartition && !wasListed && k.dataDir().MatchString(dir[len(root):])
			if isPossible && !yield(root) {
				return
			}
			if isTop := root == "" || root == "/"; isTop {
				return
			}
		}
	}
}
