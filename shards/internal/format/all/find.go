package all

import (
	"cmp"
	"context"
	"errors"
	"path"
	"slices"

	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// ErrUnknown is the error of Find and Choose if no format fits.
var ErrUnknown = errors.New("unknown file format")

// Find returns the one of Formats that some files have, and the files to read. It looks into the
// first files of each extension. If named is true, the user has named the files, so that none is
// left out as a README or the like.
//
// Find leaves out files that describe the data. It fails if others have rows in several formats,
// since some rows would be missing.
func Find(ctx context.Context, files []source.File, named bool) (*format.Format, []source.File, error) {
	s := search{files: files, pointers: map[string]error{}}
	s.others = format.FilesWith(files, format.ByExt(func(name string) bool { return !format.IsSample(name) }))
	s.hasReadme = slices.ContainsFunc(s.others, func(file source.File) bool { return path.Base(file.Name) == "README.md" })
	if !named && len(s.others) > 0 {
		isData := func(name string) bool { return !format.IsNote(name) }
		s.files = format.FilesWith(s.files, isData)
		s.others = format.FilesWith(s.others, isData)
	}
	for _, f := range Formats() {
		if err := s.try(ctx, f); err != nil {
			return nil, nil, err
		}
	}
	switch {
	case s.pointer != nil && !s.sure:
		return nil, nil, s.pointer
	case s.found == nil:
		return byContent(ctx, s.files)
	case s.pointers[s.found.Name] != nil: // these would be read, too
		return nil, nil, s.pointers[s.found.Name]
	}
	return s.found, s.read, nil
}

// search is the state of Find.
type search struct {
	files     []source.File
	others    []source.File // those that aren't images, audio or video
	hasReadme bool

	found *format.Format // the best so far
	read  []source.File  // its files
	sure  bool           // whether they have rows, and can't be metadata

	// The errors for files that Git LFS hasn't downloaded. The user may have pulled only the files
	// of another format.
	pointer  error            // the first
	pointers map[string]error // by the name of the format
}

// try looks at the files that have the extensions of a format.
func (s *search) try(ctx context.Context, f *format.Format) error {
	own := s.others
	if f.Folder {
		own = s.files
	}
	own = format.FilesWith(own, format.ByExt(func(name string) bool {
		return f.HasSuffix(name) && (s.found == nil || !isSidecar(s.found, name))
	}))
	fits, mayBeMetadata, err := s.sniff(ctx, f, own)
	switch {
	case errors.Is(err, source.ErrPointer):
		s.pointer = cmp.Or(s.pointer, err)
		if !f.LastResort {
			s.pointers[f.Name] = err
		}
	case err != nil:
		return err
	case !fits || mayBeMetadata && s.found != nil:
	case s.sure && f.Name == s.found.Name: // such as .json beside .jsonl
		s.read = format.FilesWith(s.files, func(name string) bool { return s.found.HasSuffix(name) || f.HasSuffix(name) })
	case s.sure:
		return mixedFormats(s.found, s.read, f, own)
	default:
		s.found, s.sure = f, !mayBeMetadata
		s.read = format.FilesWith(s.files, format.ByExt(func(name string) bool { return f.HasSuffix(name) || isSidecar(f, name) }))
	}
	return nil
}

func isSidecar(f *format.Format, name string) bool {
	return slices.Contains(f.Sidecars, path.Base(name))
}

// sniff reports whether files with the extensions of a format have it, and whether they may only
// describe others.
func (s *search) sniff(ctx context.Context, f *format.Format, files []source.File) (fits, mayBeMetadata bool, err error) {
	some := source.Filter(files, func(file *source.File) bool { return file.Size != 0 })
	if len(some) == 0 || f.Sniff == nil {
		return len(files) > 0, len(some) == 0 || f.LastResort, nil
	}
	if f.Listed { // only the list tells
		some = some[max(0, slices.IndexFunc(some, func(file source.File) bool { return !f.HasRows(file.Name) })):]
	}
	for _, file := range some[:min(len(some), 10)] { // the first ones may be damaged
		head, err := format.Head(ctx, file)
		if err != nil {
			return false, false, err
		}
		if f.Sniff(head) {
			return true, f.LastResort || f.MayBeMetadata != nil && f.MayBeMetadata(files, s.hasReadme, head), nil
		}
	}
	return false, false, nil
}

// byContent returns the format of the first file, and the files with the same extension.
func byContent(ctx context.Context, files []source.File) (*format.Format, []source.File, error) {
	if len(files) == 0 {
		return nil, nil, ErrUnknown
	}
	head, err := format.Head(ctx, files[0])
	if err != nil {
		return nil, nil, err
	}
	for _, f := range Formats() {
		if f.Sniff != nil && f.Sniff(head) {
			return f, withExtOf(files[0], files), nil
		}
	}
	return nil, nil, ErrUnknown
}

// withExtOf returns the files that have the same extension as model.
func withExtOf(model source.File, files []source.File) []source.File {
	ext := path.Ext(format.BareName(model.Name))
	return format.FilesWith(files, func(name string) bool { return path.Ext(format.BareName(name)) == ext })
}
