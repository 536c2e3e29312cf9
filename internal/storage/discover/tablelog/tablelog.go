// Package tablelog recognizes directories whose log says which files count, such as Delta tables. Each system is a row
// of the table in formats.go. Some logs filter the listing:
//
//   - Delta: the files of the latest version count. Deletion vectors and column mapping are not supported.
//   - Spark's streaming sink and Databricks: a file counts if a commit has added it, and none has removed it.
//
// The others can only confirm that every file counts:
//
//   - Iceberg: the file count and total size match the current snapshot, which has no delete files or renamed columns.
//   - Hudi: each file group has one file, from a completed commit.
//   - Paimon: the log is not read, so the check always fails.
package tablelog

import (
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/storage/discover/filelist"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// Table is a directory of data files with a transaction log that records which files are live.
type Table struct {
	dir      string // the table's root; empty or ending in a slash
	kind     *tableFormat
	log      []source.File
	logErr   error  // why the log could not be listed or read, or nil
	isListed bool   // whether the listing of the dataset's path contains the log
	workDir  string // set if dir is absolute although the dataset's path is relative to this directory

	data    []source.File // the listed data files, including outdated ones; see Assign
	isWhole bool          // whether the dataset's path lists all of dir
	missing []string      // the live files that data lacks, relative to dir
	delta   deltaState    // the latest version of a Delta table
}

// Path returns the table's directory, for messages.
func (t *Table) Path() string { return strings.TrimSuffix(t.dir+".", "/.") }

// filesBelow returns the files that are in the table's directory. files must be sorted by name.
func (t *Table) filesBelow(files []source.File) []source.File {
	if t.workDir == "" {
		return filelist.WithPrefix(files, t.dir)
	}
	return source.Filter(files, func(f *source.File) bool { return strings.HasPrefix(slashpath.Join(t.workDir, f.Name), t.dir) })
}

// relPath returns the path of the listed file f relative to the table's directory.
func (t *Table) relPath(f source.File) string {
	if t.workDir != "" {
		f.Name = slashpath.Join(t.workDir, f.Name)
	}
	return strings.TrimPrefix(f.Name, t.dir)
}

// nameOf is the inverse of relPath.
func (t *Table) nameOf(rel string) string {
	if t.workDir != "" {
		if name, err := slashpath.Rel(t.workDir, t.dir+rel); err == nil {
			return name
		}
	}
	return t.dir + rel
}

// Kind says what the directory is, such as "Delta table".
func (t *Table) Kind() string { return t.kind.name }

func (k *tableFormat) recognizes(log []source.File) bool {
	return len(log) > 0 && (k.isLog == nil || k.isLog(log))
}

// Listed returns the tables whose logs appear in files.
func Listed(files []source.File) (tables []*Table) {
	for _, kind := range tableFormats() {
		if kind.logDir == "" {
			continue
		}
		isHiddenDir := strings.ContainsAny(kind.logDir[:1], "._")
		logs := map[string][]source.File{}
		for k := range files {
			f := &files[k]
			if f.Hidden != isHiddenDir || !strings.Contains(f.Name, kind.logDir) {
				continue
			}
			if i := strings.LastIndex("/"+f.Name, "/"+kind.logDir); i >= 0 {
				logs[f.Name[:i]] = append(logs[f.Name[:i]], *f)
			}
		}
		for _, dir := range slices.Sorted(maps.Keys(logs)) {
			if kind.recognizes(logs[dir]) {
				tables = append(tables, &Table{dir: dir, kind: kind, log: logs[dir], isListed: true})
			}
		}
	}
	return tables
}

// Metadata returns the names of the files that belong to one of the tables, but contain no rows. files must be
// sorted by name.
func Metadata(tables []*Table, files []source.File) map[string]bool {
	names := map[string]bool{}
	for _, t := range tables {
		filelist.AddNames(names, t.log)
		if t.kind.otherFiles == nil {
			continue
		}
		for _, f := range filelist.WithPrefix(files, t.dir) {
			mayBeData := path.Ext(f.Name) == ".parquet" && !f.Hidden
			if !mayBeData && t.kind.otherFiles().MatchString(f.Name[len(t.dir):]) {
				names[f.Name] = true
			}
		}
	}
	return names
}

// WithoutData returns the table that the path name selects as a whole, given that files are only metadata. It
// returns nil if the path asks for the metadata explicitly.
func WithoutData(name string, tables []*Table, files []source.File) *Table {
	for _, t := range tables {
		foundViaTable := func(f source.File) bool {
			return f.Root != f.Name && strings.Contains("/"+f.Below(), "/"+t.kind.logDir)
		}
		if !strings.Contains(name, path.Clean(t.kind.logDir)) || slices.ContainsFunc(files, foundViaTable) {
			return t
		}
	}
	return nil
}
