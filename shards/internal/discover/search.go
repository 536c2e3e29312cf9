package discover

import (
	"context"
	"errors"
	"fmt"
	"path"
	"path/filepath"
	"slices"
	"sort"
	"strings"
	"sync"

	"github.com/shardfeed/shardfeed/internal/remote/redact"
	"github.com/shardfeed/shardfeed/shards/internal/manifest"
	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// search has all files of a path.
type search struct {
	Options
	path    string // without secrets
	dir     bool   // whether the path is one directory
	pattern string // the end of the path, from the first element with a wildcard or braces
	base    string // the directory that has all files: "", or with a slash at the end

	files, hidden []source.File // sorted by name
	brokenLinks   []Lost
	tables        []*loggedTable
	common        Found         // what all configs share
	unread        []source.File // neither read, nor in another split or config
	recorder      *snapshotRecorder
}

// list lists the files of a path.
func list(ctx context.Context, name string, opts Options) (*search, error) {
	if name == "" {
		return nil, errors.New("shards: the dataset path is empty")
	}
	var lost, broken []Lost
	var on source.OnLost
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
	all, err := listNamed(source.WithLost(ctx, on), name, opts)
	if err != nil {
		return nil, fmt.Errorf("shards: %w", err)
	}
	recorder, err := newRecorder(name, opts)
	if err != nil {
		return nil, err
	}
	known, err := recorder.listed(ctx, all)
	if err != nil {
		return nil, err
	}
	all, err = withoutUnfinished(ctx, name, known, all)
	if err != nil {
		return nil, fmt.Errorf("shards: %w", err)
	}
	tables, logs := loggedTables(all), map[string]bool{}
	for _, t := range tables {
		addNames(logs, t.log)
	}
	files := source.Filter(all, func(f *source.File) bool { return !f.Hidden })
	hidden := source.Filter(all, func(f *source.File) bool { return f.Hidden && !logs[f.Name] })
	if data := without(files, logs); len(data) > 0 {
		files = data
	} else if !strings.Contains(name, "metadata") { // else the user wants to read the log
		return nil, fmt.Errorf("shards: %s is an Iceberg table without data files", redact.Path(name))
	}
	common := Found{Indexes: manifest.NewSet(), Lost: lost}
	if files, err = common.listed(ctx, name, withoutIndexes(ctx, files), opts.Reading); err != nil {
		return nil, err
	}
	s := newSearch(redact.Path(name), files)
	s.Options = opts
	s.hidden = hidden
	s.brokenLinks = broken
	s.tables = tables
	s.common = common
	s.recorder = recorder
	return s, nil
}

// newSearch returns the search for a path and its files, of which there is at least one.
func newSearch(name string, files []source.File) *search {
	s := &search{path: name, files: files}
	slashed, root := filepath.ToSlash(name), clean(files[0].Root)
	if i := strings.IndexAny(slashed, "*?[{"); i >= 0 && root != strings.TrimSuffix(clean(name), "/") {
		s.pattern = slashed[strings.LastIndexByte(slashed[:i], '/')+1:]
	}
	if s.dir = s.pattern == "" && files[0].Root != files[0].Name; s.dir {
		s.base = strings.TrimPrefix(strings.TrimSuffix(root, "/")+"/", "./")
		return s
	}
	roots := make([]string, len(files))
	for i, f := range files {
		roots[i] = clean(f.Root)
	}
	s.base = commonDir(roots)
	return s
}

// namesOnlyFiles reports whether the user has named each file: the path has no wildcard and no directory.
func (s *search) namesOnlyFiles() bool {
	inDir := func(f source.File) bool { return f.Root != f.Name }
	return !strings.ContainsAny(s.pattern, "*?[") && !slices.ContainsFunc(s.files, inDir)
}

// clean returns the shortest form of a local path, with slashes.
func clean(name string) string {
	if source.IsRemote(name) {
		return name
	}
	return path.Clean(filepath.ToSlash(name))
}

// rel returns the path of a file below s.base.
func (s *search) rel(f source.File) string {
	if s.dir && s.base != "" && strings.HasPrefix(f.Name, s.base) { // the listing has cleaned it
		return f.Name[len(s.base):]
	}
	return strings.TrimPrefix(clean(f.Name), s.base)
}

// file returns a file below the directory that the path names.
func (s *search) file(rel string) (source.File, bool) {
	if files := withPrefix(s.files, s.base+rel); s.dir && files != nil && s.rel(files[0]) == rel {
		return files[0], true
	}
	return source.File{}, false
}

// withPrefix returns those of some sorted files whose names begin with prefix, or nil.
func withPrefix(files []source.File, prefix string) []source.File {
	if !source.IsRemote(prefix) {
		prefix = filepath.FromSlash(prefix)
	}
	files = files[sort.Search(len(files), func(i int) bool { return files[i].Name >= prefix }):]
	if n := sort.Search(len(files), func(i int) bool { return !strings.HasPrefix(files[i].Name, prefix) }); n > 0 {
		return files[:n:n]
	}
	return nil
}

// addNames adds the names of files to a set, which may be nil, and returns it.
func addNames(set map[string]bool, files []source.File) map[string]bool {
	if set == nil {
		set = make(map[string]bool, len(files))
	}
	for _, f := range files {
		set[f.Name] = true
	}
	return set
}

// without returns the files whose names aren't in a set. The result may share their memory.
func without(files []source.File, set map[string]bool) []source.File {
	if len(set) == 0 {
		return files
	}
	return source.Filter(files, func(f *source.File) bool { return !set[f.Name] })
}

// minus returns the files whose names aren't among others. The result may share their memory.
func minus(files, others []source.File) []source.File {
	if len(files) == 0 || len(files) == len(others) && &files[0] == &others[0] {
		return nil
	} else if !source.Ascending(files) || !source.Ascending(others) {
		return without(files, addNames(nil, others))
	}
	return source.Filter(files, func(f *source.File) bool {
		for len(others) > 0 && others[0].Name < f.Name {
			others = others[1:]
		}
		return len(others) == 0 || others[0].Name != f.Name
	})
}
