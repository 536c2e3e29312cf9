package discover

import (
	"context"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// This file recognizes directories whose log says which files count, and checks the selected files against that log.
// logs_formats.go describes each system.

// lakehouseTable is a directory of data files with a transaction log that records which files are live.
type lakehouseTable struct {
	dir         string // the table's root; empty or ending in a slash
	kind        *tableFormat
	log         []source.File
	logErr      error  // why the log could not be listed, or nil
	isListed    bool   // whether the listing of the dataset's path contains the log
	workDir     string // set if dir is absolute although the dataset's path is relative to this directory
	data        []source.File
	hasAllFiles bool // whether data includes every data file in the table
}

// path returns the table's directory, for messages.
func (t *lakehouseTable) path() string { return strings.TrimSuffix(t.dir+".", "/.") }

func (k *tableFormat) recognizes(log []source.File) bool {
	return len(log) > 0 && (k.isLog == nil || k.isLog(log))
}

// findListedTables returns the tables whose logs appear in files.
func findListedTables(files []source.File) (tables []*lakehouseTable) {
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
				tables = append(tables, &lakehouseTable{dir: dir, kind: kind, log: logs[dir], isListed: true})
			}
		}
	}
	return tables
}

// tableMetadata returns the names of the files that belong to one of the tables, but contain no rows. files must be
// sorted by name.
func tableMetadata(tables []*lakehouseTable, files []source.File) map[string]bool {
	names := map[string]bool{}
	for _, t := range tables {
		addNames(names, t.log)
		if t.kind.otherFiles == nil {
			continue
		}
		for _, f := range filesWithPrefix(files, t.dir) {
			if path.Ext(f.Name) != ".parquet" && t.kind.otherFiles().MatchString(f.Name[len(t.dir):]) {
				names[f.Name] = true
			}
		}
	}
	return names
}

// tableWithoutData returns the table that the path name selects as a whole, given that files are only metadata. It
// returns nil if the path asks for the metadata explicitly.
func tableWithoutData(name string, tables []*lakehouseTable, files []source.File) *lakehouseTable {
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

// checkTransactionLogs warns, or returns an error, if the files in d belong to a table whose log does not confirm that
// all their rows are live.
func (s *search) checkTransactionLogs(ctx context.Context, d *Found) error {
	if len(s.tables) == 0 || d.Format == nil {
		return nil
	}
	files := slices.SortedFunc(slices.Values(d.Files), func(a, b source.File) int { return strings.Compare(a.Name, b.Name) })
	for _, t := range s.tables {
		t.data = filesWithPrefix(resolveNames(t.workDir, files), t.dir)
		if t.data == nil || t.kind.onlyParquet && !d.Format.TableLogs {
			continue
		}
		if t.logErr != nil {
			s.warnAndRecord(ctx, uncheckedWarning(s.path, t.logErr))
			continue
		}
		listed, readAs := filesWithPrefix(s.files, t.dir), "files"
		if t.kind.onlyParquet {
			listed, readAs = parquetFiles(listed), "Parquet files"
		}
		t.hasAllFiles = t.isListed && s.isDir && strings.HasPrefix(t.dir, s.base) && len(t.data) == len(listed)
		err := t.kind.check(ctx, t)
		if err == nil {
			continue
		}
		message := fmt.Sprintf("%s: reading this %s as plain %s may return wrong rows", t.path(), t.kind.name, readAs)
		if s.refuses(t) {
			return fault.Optionf("shards: %s: %w; %s, or set Options.Split to %q to read every file anyway", message, err, t.kind.advice, EveryFile)
		}
		s.warnAndRecord(ctx, fmt.Sprintf("%s: %v; set Options.Split to %q to read every file anyway, or %s", message, err, EveryFile, t.kind.advice))
	}
	return nil
}

// refuses reports whether a failed check of t is an error. It is if the path names the table's directory, or a
// directory in it such as day=1. A check can fail although the rows are right, so other paths only get a warning.
func (s *search) refuses(t *lakehouseTable) bool {
	if !t.kind.refuses || t.workDir != "" {
		return false
	}
	if t.isListed {
		return t.data[0].Root != t.data[0].Name
	}
	below := strings.TrimPrefix(strings.TrimPrefix(s.base, t.dir), t.kind.partitionsDir)
	return s.isDir && partitionDirs().MatchString(below)
}

func parquetFiles(files []source.File) []source.File {
	return slices.DeleteFunc(slices.Clone(files), func(f source.File) bool { return path.Ext(f.Name) != ".parquet" })
}
