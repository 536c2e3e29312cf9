package discover

import (
	"context"
	"errors"
	"fmt"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/remote/redact"
	"github.com/shardfeed/shardfeed/internal/storage/discover/filelist"
	"github.com/shardfeed/shardfeed/internal/storage/discover/tablelog"
	"github.com/shardfeed/shardfeed/internal/storage/format/all"
	"github.com/shardfeed/shardfeed/internal/storage/index/manifest"
	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// search holds the file listing of a dataset path, and the state used to select files from it.
type search struct {
	Options
	path    string // the dataset path, with credentials redacted
	isDir   bool   // whether the path is a single directory
	pattern string // the suffix of the path that starts at the first element with a wildcard or braces
	base    string // the common parent directory of all files; empty or ending in a slash

	files, hidden []source.File // the visible and hidden files, sorted by name
	clutter       []source.File // the files that the listing has skipped as clutter
	absent        []absentFile
	brokenLinks   []Lost
	tables        []*tablelog.Table
	outdated      []source.File // the files that the logs of tables exclude
	skipsLogs     bool          // whether a snapshot says which files are outdated, so that the logs are not read
	common        Found         // result fields shared by all configs
	unread        []source.File // files that are not read and belong to no other split or config
	recorder      *snapshotRecorder
	failures      *failureLog  // nil if the search is a part of another
	unpacking     *unpacking   // set if the files are the members of zip archives
	doubts        []note.Doubt // see doubt
	comparedPairs int          // the number of suspected copies that have been read; see haveSameContents
}

// startSearch lists the files at the path name, filters them by the snapshot and any manifests, and returns a search
// over the remaining files.
func startSearch(ctx context.Context, name string, opts Options) (*search, error) {
	notes := opts.Notes
	if name == "" {
		return nil, errors.New("shards: the dataset path is empty")
	}
	if !source.IsRemote(name) {
		name = slashpath.Normalize(name) // as in the names of the listed files
	}
	if _, err := all.Explicit(opts.Format.Format); err != nil {
		return nil, fmt.Errorf("shards: %w", err)
	}
	var lost, broken []Lost
	var clutter, unclean []source.File
	on := source.LostHandlers{
		Clutter: func(skipped []source.File) { clutter = skipped },
		Unclean: func(skipped []source.File) { unclean = skipped },
	}
	if opts.SkipBad > 0 {
		var mu sync.Mutex
		on.Link = func(name string, err error) {
			mu.Lock()
			defer mu.Unlock()
			broken = append(broken, Lost{name, fmt.Errorf("broken symbolic link: %w", err)})
		}
	}
	if opts.Streaming && opts.SkipBad > 0 {
		on.Named = func(name string, err error) { lost = append(lost, Lost{name, err}) }
	}
	all, err := listPath(ctx, name, opts, on)
	if err != nil {
		return nil, fmt.Errorf("shards: %w", err)
	}
	placeholders := source.Filter(all, (*source.File).IsCloudPlaceholder)
	if placeholders != nil {
		all = source.Filter(all, func(f *source.File) bool { return !f.Hidden || !f.IsCloudPlaceholder() })
	}
	recorder, err := newRecorder(name, opts)
	if err != nil {
		return nil, err
	}
	known, err := recorder.recordListing(notes, all)
	if err != nil {
		return nil, err
	}
	all, err = excludeUncommitted(ctx, notes, name, known, all)
	if err != nil {
		return nil, fmt.Errorf("shards: %w", err)
	}
	tables := tablelog.Listed(all)
	if opts.Split != EveryFile {
		tables = append(tables, tablelog.LookUp(ctx, name, all, tables)...)
	}
	metadata := tablelog.Metadata(tables, all)
	files := source.Filter(all, func(f *source.File) bool { return !f.Hidden })
	hidden := source.Filter(all, func(f *source.File) bool { return f.Hidden && !metadata[f.Name] })
	if data := filelist.ExcludeNames(files, metadata); len(data) > 0 {
		files = data
	} else if t := tablelog.WithoutData(name, tables, files); t != nil {
		return nil, fmt.Errorf("shards: %s is an empty %s without data files", redact.Path(name), t.Kind())
	}
	files = excludeJobRecords(files)
	common := Found{Manifests: manifest.NewSet(), Lost: lost}
	if files, err = common.filterByManifests(ctx, name, excludeIndexFiles(ctx, files), opts.Reading); err != nil {
		return nil, err
	}
	s := newSearch(redact.Path(name), files)
	s.Options = opts
	s.hidden = hidden
	s.clutter = clutter
	s.brokenLinks = broken
	s.tables = tables
	s.common = common
	s.recorder = recorder
	if err := s.applyTableLogs(ctx); err != nil {
		return nil, err
	}
	s.recordPlaceholders(placeholders)
	s.recordUncleanKeys(unclean)
	return s, nil
}

// newSearch returns a search over files, which were listed from the path name. files must not be empty.
func newSearch(name string, files []source.File) *search {
	s := &search{path: name, files: files}
	root := cleanPath(files[0].Root)
	if i := strings.IndexAny(name, "*?[{"); i >= 0 && root != strings.TrimSuffix(cleanPath(name), "/") {
		s.pattern = name[strings.LastIndexByte(name[:i], '/')+1:]
	}
	s.isDir = s.pattern == "" && files[0].Root != files[0].Name
	if s.isDir {
		s.base = strings.TrimPrefix(strings.TrimSuffix(root, "/")+"/", "./")
		return s
	}
	roots := make([]string, len(files))
	for i, f := range files {
		roots[i] = cleanPath(f.Root)
	}
	s.base = slashpath.CommonDir(roots)
	return s
}

// isExplicitFileList reports whether the path specifies every file by name, without wildcards or directories.
func (s *search) isExplicitFileList() bool {
	inDir := func(f source.File) bool { return f.Root != f.Name }
	return !strings.ContainsAny(s.pattern, "*?[") && !slices.ContainsFunc(s.files, inDir)
}

// excludeAuxiliaryMatches removes documentation, source code and checksums from files if the path is a pattern such as
// data/*, which does not ask for them by name or extension. It keeps them if there are no other files.
func (s *search) excludeAuxiliaryMatches(files []source.File) []source.File {
	matchesAnyName := s.pattern != "" && strings.Trim(path.Base(s.pattern), "*.") == ""
	if !matchesAnyName || !slices.ContainsFunc(files, isData) {
		return files
	}
	return source.Filter(files, func(f *source.File) bool { return !source.IsAuxiliary(filepath.Base(f.Name)) })
}

// cleanPath cleans a local path. URLs are returned unchanged.
func cleanPath(name string) string {
	if source.IsRemote(name) {
		return name
	}
	return slashpath.Clean(name)
}

// relPath returns the path of f relative to s.base.
func (s *search) relPath(f source.File) string {
	if s.isDir && s.base != "" && strings.HasPrefix(f.Name, s.base) { // listed names are already clean
		return f.Name[len(s.base):]
	}
	return strings.TrimPrefix(cleanPath(f.Name), s.base)
}

// lookupFile returns the listed file at the relative path rel. It returns false if there is no such file, or if the
// dataset path is not a directory.
func (s *search) lookupFile(rel string) (source.File, bool) {
	if files := filelist.WithPrefix(s.files, s.base+rel); s.isDir && files != nil && s.relPath(files[0]) == rel {
		return files[0], true
	}
	return source.File{}, false
}
