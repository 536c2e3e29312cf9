package discover

import (
	"context"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/rows/correction"
	"github.com/shardfeed/shardfeed/internal/storage/discover/filelist"
	"github.com/shardfeed/shardfeed/internal/storage/discover/tablelog"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// applyTableLogs moves the files that a table's log does not count from s.files to s.outdated. Files that the path
// names are kept.
func (s *search) applyTableLogs(ctx context.Context) error {
	if s.Split == EveryFile {
		s.tables = nil
	}
	if len(s.tables) == 0 {
		return nil
	}
	tablelog.Assign(s.tables, s.files, s.base, s.isDir)
	outdated, isKnown := s.recorder.outdatedEarlier(s.files, s.Options)
	if s.skipsLogs = isKnown; !isKnown {
		isOutdated := map[string]bool{}
		for _, t := range s.tables {
			for _, name := range t.Filter(ctx) {
				isOutdated[name] = true
			}
		}
		outdated = source.Filter(s.files, func(f *source.File) bool { return isOutdated[f.Name] })
	}
	s.recorder.recordOutdated(outdated)
	switch {
	case len(outdated) == 0:
	case s.isExplicitFileList():
		s.Notes.Warnf("%s: this file is read because it was named, although its table's log lists it as deleted or "+
			"uncommitted; to read only the current rows, open the table's directory", format.SummarizeNames(outdated[0].Name, len(outdated)))
	case len(outdated) == len(s.files):
		return fmt.Errorf("shards: %s has no current rows: according to the table's log, all of its files are deleted or uncommitted (%s); "+
			"to read such files anyway, list them in braces", s.path, format.SummarizeNames(outdated[0].Name, len(outdated)))
	default:
		s.files, s.outdated = filelist.Subtract(s.files, outdated), outdated
	}
	return nil
}

// hasTableLog reports whether any of the selected files belongs to a table with a log.
func (s *search) hasTableLog(selected []source.File) bool {
	if len(s.tables) == 0 {
		return false
	}
	selected = source.Sorted(selected)
	return slices.ContainsFunc(s.tables, func(t *tablelog.Table) bool { return t.Contains(selected) })
}

// checkTableLogs records a doubt for each table whose log cannot be applied to the files that are read.
func (s *search) checkTableLogs(ctx context.Context, read []source.File) {
	if len(s.tables) == 0 || len(read) == 0 || s.isExplicitFileList() {
		return
	}
	read = source.Sorted(read)
	wouldBeRead := s.newSelectionTest(read)
	if slices.ContainsFunc(s.outdated, func(f source.File) bool { return f.Size > 0 && wouldBeRead(f.Name) }) {
		s.Notes.Correct(correction.DeletedTableFiles)
	}
	if s.skipsLogs {
		return
	}
	wouldBeListed := s.newPathTest()
	for _, t := range s.tables {
		if doubt := t.Doubt(ctx, s.Notes, read); doubt != nil {
			s.doubt(*doubt)
		}
		missing := slices.DeleteFunc(t.Missing(), func(name string) bool { return !wouldBeListed(name) || !wouldBeRead(name) })
		if len(missing) > 0 {
			s.doubt(note.Doubt{
				Cause:  fmt.Sprintf("%s: the log of this %s lists files that are missing", t.Path(), t.Kind()),
				Files:  missing,
				Advice: "copy or download the directory again",
			})
		}
	}
}

// newSelectionTest returns a function that reports whether a file that s.files lacks would be read along with read,
// which must be sorted. That is so if another file in its directory is read. If there are none, all data files below the
// nearest directory that has any must be read.
func (s *search) newSelectionTest(read []source.File) func(name string) bool {
	isRead := map[string]bool{}
	return func(name string) bool {
		own, _ := path.Split(name)
		if answer, ok := isRead[own]; ok {
			return answer
		}
		dir := own
		for dir != "" && filelist.WithPrefix(s.files, dir) == nil {
			dir, _ = path.Split(strings.TrimSuffix(dir, "/"))
		}
		readHere := filelist.WithPrefix(read, dir)
		isOtherData := func(f source.File) bool { return path.Ext(f.Name) == path.Ext(name) }
		isRead[own] = dir == own && readHere != nil ||
			!slices.ContainsFunc(filelist.Subtract(filelist.WithPrefix(s.files, dir), readHere), isOtherData)
		return isRead[own]
	}
}

// newPathTest returns a function that reports whether the dataset's path would list a file, if it existed.
func (s *search) newPathTest() func(name string) bool {
	if s.isDir {
		return func(name string) bool { return strings.HasPrefix(name, s.base) }
	}
	patterns, _ := source.Expand(s.path) // the path has been listed, so it is valid
	var matchers []func(string) bool
	for _, pattern := range patterns {
		pattern = strings.TrimSuffix(cleanPath(pattern), "/")
		matchers = append(matchers, source.Glob(pattern), source.Glob(pattern+"/**"))
	}
	return func(name string) bool {
		return slices.ContainsFunc(matchers, func(matches func(string) bool) bool { return matches(name) })
	}
}
