package scan

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/shards/internal/cache"
	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// Unit is the least that a scan can read alone: a file, files that belong together, or a part of a
// folder.
type Unit struct {
	Name  string // unique, and relative to the data set
	Bytes int64

	path  string        // for messages
	files []int         // their numbers
	parts []format.Part // nil unless all files were opened together
}

// listedFile describes a file, but has no means to read it.
type listedFile struct {
	name, path string
	size       int64
}

// divide sets the units.
func (s *Stream) divide(ctx context.Context) error {
	var files []listedFile
	for name, size := range s.Names {
		files = append(files, listedFile{name, s.pathOf(len(files)), size})
	}
	s.listed = len(files)
	groups, err := s.groups(ctx)
	if err != nil {
		return err
	}
	s.set.Shared = groups.Shared
	if groups.All {
		err = s.divideParts(ctx, files)
	} else {
		s.divideFiles(groups, files)
	}
	for i := range s.Units {
		u := &s.Units[i]
		for name, n := u.Name, 2; s.byName[u.Name] != nil; n++ { // URLs may differ only in their queries
			u.Name = fmt.Sprintf("%s#%d", name, n)
		}
		s.byName[u.Name] = u
	}
	return err
}

func (s *Stream) pathOf(file int) string {
	if s.Index != nil {
		return s.Index.Located.Dir() + s.Index.Files.Names[file]
	}
	return s.Files[file].Name
}

// root returns what the paths of the units have before their names.
func (s *Stream) root() string {
	first := s.Units[0]
	if root, ok := strings.CutSuffix(filepath.ToSlash(first.path), first.Name); ok {
		return root
	}
	return s.Path + ": "
}

// divideFiles makes a unit of each group.
func (s *Stream) divideFiles(groups format.Groups, files []listedFile) {
	for i := range groups.Len(len(files)) {
		numbers := groups.Of(i, len(files))
		u := Unit{Name: files[numbers[0]].name, path: files[numbers[0]].path, files: numbers}
		for _, k := range numbers {
			u.Bytes += files[k].size
		}
		s.Units = append(s.Units, u)
	}
}

// divideParts opens all files together, and makes a unit of each part. Such formats read only their
// lists and metadata for that.
func (s *Stream) divideParts(ctx context.Context, files []listedFile) error {
	parts, err := s.open(ctx, format.Groups{All: true}.Of(0, len(files)))
	if err != nil {
		return err
	}
	numbers := make(map[string]int, len(parts))
	for _, p := range parts {
		numbers[p.Name] = -1
	}
	for i, f := range files {
		if _, ok := numbers[f.path]; ok {
			numbers[f.path] = i
		}
	}
	root := strings.TrimSuffix(filepath.ToSlash(files[0].path), files[0].name)
	for i, p := range parts {
		u := Unit{Name: strings.TrimPrefix(filepath.ToSlash(p.Name), root), Bytes: p.Bytes, path: p.Name, parts: parts[i : i+1]}
		if k := numbers[p.Name]; k >= 0 {
			u.Name, u.files = files[k].name, []int{k}
		}
		s.Units = append(s.Units, u)
	}
	return nil
}

// sampled is the number of files from which a stream learns what all files have in common.
const sampled = 4

// groups divides the files. Unlike format.Format.Groups, it looks only at the first ones.
func (s *Stream) groups(ctx context.Context) (format.Groups, error) {
	if s.Index != nil {
		return s.Index.Groups, nil
	}
	if s.Known != nil {
		if s.Known.Shared != nil {
			s.Known.Shared.CSV.Large = s.Known.Large
		}
		return format.Groups{Shared: s.Known.Shared}, nil
	}
	f := s.Format
	if f.OneGroup || f.Listed {
		return format.Groups{All: true}, nil
	}
	if s.Exact && f.Uncounted { // a table learns from all files, and reads only the start of a few for that
		return s.learn(ctx, [][]source.File{s.Files})
	}
	var all format.Groups
	if f.Divide != nil {
		all.Lists = f.Divide(s.Files)
	}
	var sample [][]source.File
	for i := 0; i < all.Len(s.listed) && len(sample) < sampled; i++ {
		files, _ := s.filesOf(ctx, all.Of(i, s.listed)) // only an index can fail
		if files[0].Size > 0 && !files[0].Absent() {
			sample = append(sample, files)
		}
	}
	first, err := s.learn(ctx, sample)
	if err != nil || first.All {
		return format.Groups{All: true}, err
	}
	if first.Lists == nil { // as with arrays that are tokens
		all.Lists = nil
	}
	all.Shared = first.Shared
	all.Shared.Several = s.listed > 1
	all.Shared.HiveTexts = format.HiveTexts(s.Files)
	return all, nil
}

// learn returns the groups of a sample of the files. If bad files may be skipped, it leaves them out.
// Reading them counts them.
func (s *Stream) learn(ctx context.Context, sample [][]source.File) (format.Groups, error) {
	set := s.set
	set.Files = slices.Concat(sample...)
	if len(sample) == 0 {
		return format.Groups{Shared: &format.Shared{}}, nil
	}
	var groups format.Groups
	err := watch(ctx, func(ctx context.Context) (err error) {
		groups, _, err = s.Format.Groups(ctx, set)
		return err
	})
	if err == nil || s.bad.limit == 0 || !s.isSkippable(ctx, nil, err) {
		return groups, err
	}
	for i := 0; i < len(sample) && len(sample) > 1; i++ {
		if groups, err := s.learn(ctx, sample[i:i+1]); err == nil {
			return groups, nil
		}
	}
	return groups, err
}

func (s *Stream) filesOf(ctx context.Context, numbers []int) (files []source.File, err error) {
	if s.Index != nil {
		return s.Index.Located.Files(ctx, numbers)
	}
	for _, i := range numbers {
		files = append(files, s.Files[i])
	}
	return files, nil
}

// open returns the parts of some files.
func (s *Stream) open(ctx context.Context, numbers []int) (parts []format.Part, err error) {
	set := s.set
	if set.Files, err = s.filesOf(ctx, numbers); err != nil {
		return nil, err
	}
	if parts, err = s.Format.Parts(ctx, &set); err != nil {
		return nil, err
	}
	for i, p := range parts {
		if s.Index != nil && !s.Format.Folder { // these read whole files, which compares them
			p = cache.Confirmed(p, set.Files, s.Format.Listed)
		}
		if s.retyper.Any() {
			p = s.retyper.Part(p)
		}
		parts[i] = p
	}
	return parts, nil
}

// partsOf returns the parts of a unit. It opens files anew each time, so that a scan doesn't depend on
// what an earlier one has found out.
func (s *Stream) partsOf(ctx context.Context, u *Unit) ([]format.Part, error) {
	if u.parts != nil {
		return u.parts, nil
	}
	return s.open(ctx, u.files)
}
