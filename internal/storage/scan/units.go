package scan

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/storage/cache"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// Unit is the smallest piece of a dataset that can be read independently: a file, a group of files that belong
// together, or a portion of an image folder.
type Unit struct {
	Name  string // unique name, relative to the dataset's root
	Bytes int64

	path  string        // full path or URL, used in messages
	files []int         // positions of the unit's files in the listing
	parts []format.Part // set only for formats that open all files together
}

// listedFile holds the relative name, full path and size of a file in the dataset's listing.
type listedFile struct {
	name, path string
	size       int64
}

// buildUnits divides the dataset's files into s.Units, and gives each unit a unique name.
func (s *Stream) buildUnits(ctx context.Context) error {
	var files []listedFile
	for name, size := range s.Names {
		files = append(files, listedFile{name, s.pathOf(len(files)), size})
	}
	s.numFiles = len(files)
	groups, err := s.groupFiles(ctx)
	if err != nil {
		return err
	}
	s.set.Shared = groups.Shared
	if groups.All {
		err = s.addUnitsFromParts(ctx, files)
	} else {
		s.addUnitsFromGroups(groups, files)
	}
	for i := range s.Units {
		u := &s.Units[i]
		for name, n := u.Name, 2; s.byName[u.Name] != nil; n++ { // URLs may differ only in their query strings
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

// root returns the prefix that turns a unit's relative name into its full path.
func (s *Stream) root() string {
	first := s.Units[0]
	if root, ok := strings.CutSuffix(first.path, first.Name); ok {
		return root
	}
	return s.Path + ": "
}

// addUnitsFromGroups appends one Unit for each file group to s.Units.
func (s *Stream) addUnitsFromGroups(groups format.Groups, files []listedFile) {
	for i := range groups.Len(len(files)) {
		numbers := groups.FileIndices(i, len(files))
		u := Unit{Name: files[numbers[0]].name, path: files[numbers[0]].path, files: numbers}
		for _, k := range numbers {
			u.Bytes += files[k].size
		}
		s.Units = append(s.Units, u)
	}
}

// addUnitsFromParts opens all files together, and appends one Unit for each resulting part to s.Units. The formats
// that require this read only manifests and metadata when they are opened.
func (s *Stream) addUnitsFromParts(ctx context.Context, files []listedFile) error {
	parts, err := s.openFiles(ctx, format.Groups{All: true}.FileIndices(0, len(files)))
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
	root := strings.TrimSuffix(files[0].path, files[0].name)
	for i, p := range parts {
		u := Unit{Name: strings.TrimPrefix(p.Name, root), Bytes: p.Bytes, path: p.Name, parts: parts[i : i+1]}
		if k := numbers[p.Name]; k >= 0 {
			u.Name, u.files = files[k].name, []int{k}
		}
		s.Units = append(s.Units, u)
	}
	return nil
}

// maxSampledGroups is the number of files or file groups that a stream inspects to infer the settings that all files
// share.
const maxSampledGroups = 4

// groupFiles determines which files must be opened together. Unlike format.Format.Groups, it normally inspects only
// the first few files.
func (s *Stream) groupFiles(ctx context.Context) (format.Groups, error) {
	if s.Index != nil {
		return s.Index.Groups, nil
	}
	if s.SavedSchema != nil {
		if s.SavedSchema.Shared != nil {
			s.SavedSchema.Shared.CSV.Large = s.SavedSchema.Large
		}
		return format.Groups{Shared: s.SavedSchema.Shared}, nil
	}
	f := s.Format
	if f.OneGroup || f.HasManifest {
		return format.Groups{All: true}, nil
	}
	if s.Exact && f.Uncounted { // pass all files, as a shards.Table does; only the start of a few is read
		return s.inferGroups(ctx, [][]source.File{s.Files})
	}
	var all format.Groups
	if f.Divide != nil {
		all.Lists = f.Divide(s.Files)
	}
	var sample [][]source.File
	for i := 0; i < all.Len(s.numFiles) && len(sample) < maxSampledGroups; i++ {
		files, _ := s.filesByNumber(ctx, all.FileIndices(i, s.numFiles)) // cannot fail without an index
		if files[0].Size > 0 && !files[0].Absent() {
			sample = append(sample, files)
		}
	}
	first, err := s.inferGroups(ctx, sample)
	if err != nil || first.All {
		return format.Groups{All: true}, err
	}
	if first.Lists == nil { // for example, arrays of tokens
		all.Lists = nil
	}
	all.Shared = first.Shared
	all.Shared.Several = s.numFiles > 1
	all.Shared.HiveTexts = format.TextPartitions(s.Files)
	return all, nil
}

// inferGroups calls Format.Groups on a sample of the files. If a file is missing or corrupt and Options.SkipBad is
// set, it tries each element of sample separately. The bad file is counted later, when it is read.
func (s *Stream) inferGroups(ctx context.Context, sample [][]source.File) (format.Groups, error) {
	set := s.set
	set.Files = slices.Concat(sample...)
	if len(sample) == 0 {
		return format.Groups{Shared: &format.Shared{}}, nil
	}
	var groups format.Groups
	err := detectStorageErrors(ctx, func(ctx context.Context) (err error) {
		groups, _, err = s.Format.Groups(ctx, s.notes, set)
		return err
	})
	if err == nil || s.bad.limit == 0 || !s.isSkippable(ctx, nil, err) {
		return groups, err
	}
	for i := 0; i < len(sample) && len(sample) > 1; i++ {
		if groups, err := s.inferGroups(ctx, sample[i:i+1]); err == nil {
			return groups, nil
		}
	}
	return groups, err
}

func (s *Stream) filesByNumber(ctx context.Context, numbers []int) (files []source.File, err error) {
	if s.Index != nil {
		return s.Index.Located.Files(ctx, numbers)
	}
	for _, i := range numbers {
		files = append(files, s.Files[i])
	}
	return files, nil
}

// openFiles opens the files at the given positions in the listing, and returns their parts.
func (s *Stream) openFiles(ctx context.Context, numbers []int) (parts []format.Part, err error) {
	set := s.set
	if set.Files, err = s.filesByNumber(ctx, numbers); err != nil {
		return nil, err
	}
	if parts, err = s.Format.Parts(ctx, s.notes, &set); err != nil {
		return nil, err
	}
	for i, p := range parts {
		if s.Index != nil && !s.Format.Folder { // a folder's files are read in full, which already verifies them
			p = cache.WithIndexCheck(p, set.Files, s.Format.HasManifest)
		}
		if s.retyper.Any() {
			p = s.retyper.Part(p)
		}
		parts[i] = p
	}
	return parts, nil
}

// openUnit returns the parts of u. It reopens the files on every call (unless u.parts is set), so that a scan does
// not depend on state left by an earlier one.
func (s *Stream) openUnit(ctx context.Context, u *Unit) ([]format.Part, error) {
	if u.parts != nil {
		return u.parts, nil
	}
	return s.openFiles(ctx, u.files)
}
