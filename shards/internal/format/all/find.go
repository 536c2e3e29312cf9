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

// ErrUnknown is returned by Find and Choose if no format matches.
var ErrUnknown = errors.New("unknown file format")

// Find detects which of Formats the files are in, and returns that format and the files to read. It inspects the
// first few files with each extension. explicit indicates that the user specified the files by name, so READMEs and
// similar files are not excluded.
//
// Find omits metadata files. It fails if the data files are in more than one format, because choosing one format
// would lose rows.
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
	case s.pointers[s.found.Name] != nil: // the Git LFS pointers are among the files to read
		return nil, nil, s.pointers[s.found.Name]
	}
	return s.found, s.read, nil
}

// detector holds the state of Find while it tries each format.
type search struct {
	files     []source.File
	others    []source.File // the files that are not images, audio or video
	hasReadme bool

	found *format.Format // the best matching format so far
	read  []source.File  // the files to read in that format
	sure  bool           // whether bestFiles certainly contain data rather than metadata

	// Errors for Git LFS pointer files whose content was not downloaded. They are deferred, because the user may have
	// pulled only the files of another format.
	pointer  error            // the first error
	pointers map[string]error // the errors by format name
}

// try inspects the files that have one of f's extensions, and updates the best match. It fails if it finds data in
// two different formats.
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
	case s.sure && f.Name == s.found.Name: // for example, both .json and .jsonl files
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

// sniff inspects the first few files, which have f's extensions. It reports whether they are in format f, and whether
// they might be metadata rather than data.
func (s *search) sniff(ctx context.Context, f *format.Format, files []source.File) (fits, mayBeMetadata bool, err error) {
	some := source.Filter(files, func(file *source.File) bool { return file.Size != 0 })
	if len(some) == 0 || f.Sniff == nil {
		return len(files) > 0, len(some) == 0 || f.LastResort, nil
	}
	if f.Listed { // only the manifest identifies the format
		some = some[max(0, slices.IndexFunc(some, func(file source.File) bool { return !f.HasRows(file.Name) })):]
	}
	for _, file := range some[:min(len(some), 10)] { // the first files may be corrupt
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

// detectByContent detects the format of the first file from its content. It returns that format, and all files with
// the same extension.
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

// filterBySameExt returns the files that have the same extension as example.
func withExtOf(model source.File, files []source.File) []source.File {
	ext := path.Ext(format.BareName(model.Name))
	return format.FilesWith(files, func(name string) bool { return path.Ext(format.BareName(name)) == ext })
}
