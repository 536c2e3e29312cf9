package all

import (
	"cmp"
	"context"
	"errors"
	"path"
	"slices"

	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// ErrUnknown is returned by Find and Choose if no format matches.
var ErrUnknown = errors.New("unknown file format")

// Find detects which of Formats the files are in, and returns that format and the files to read. It inspects the
// first few files with each extension. explicit indicates that the user specified the files by name, so READMEs and
// similar files are not excluded.
//
// Find omits metadata files. It fails if the data files are in more than one format, because choosing one format
// would lose rows.
func Find(ctx context.Context, files []source.File, explicit bool) (*format.Format, []source.File, error) {
	s := detector{files: files, pointerErrs: map[string]error{}}
	s.nonMedia = format.FilterByName(files, format.MemoizeByExt(func(name string) bool { return !format.IsMediaFile(name) }))
	s.hasReadme = slices.ContainsFunc(s.nonMedia, func(file source.File) bool { return path.Base(file.Name) == "README.md" })
	if !explicit && len(s.nonMedia) > 0 {
		isData := func(name string) bool { return !format.IsAuxiliary(name) }
		s.files = format.FilterByName(s.files, isData)
		s.nonMedia = format.FilterByName(s.nonMedia, isData)
	}
	for _, f := range Formats() {
		if err := s.try(ctx, f); err != nil {
			return nil, nil, err
		}
	}
	switch {
	case s.firstPointerErr != nil && !s.isCertain:
		return nil, nil, s.firstPointerErr
	case s.best == nil:
		return detectByContent(ctx, s.files)
	case s.pointerErrs[s.best.Name] != nil: // the pointers are among the files to read
		return nil, nil, s.pointerErrs[s.best.Name]
	}
	return s.best, s.bestFiles, nil
}

// detector holds the state of Find while it tries each format.
type detector struct {
	files     []source.File
	nonMedia  []source.File // the files that are not images, audio or video
	hasReadme bool

	best      *format.Format // the best matching format so far
	bestFiles []source.File  // the files to read in that format
	isCertain bool           // whether bestFiles certainly contain data rather than metadata

	// Errors for pointer files whose content was not downloaded. They are deferred, because the user may have
	// pulled only the files of another format.
	firstPointerErr error            // the first error
	pointerErrs     map[string]error // the errors by format name
}

// try inspects the files that have one of f's extensions, and updates the best match. It fails if it finds data in
// two different formats.
func (s *detector) try(ctx context.Context, f *format.Format) error {
	candidates := s.nonMedia
	if f.Folder {
		candidates = s.files
	}
	candidates = format.FilterByName(candidates, format.MemoizeByExt(func(name string) bool {
		return f.HasSuffix(name) && (s.best == nil || !isSidecar(s.best, name))
	}))
	fits, mayBeMetadata, err := s.sniff(ctx, f, candidates)
	switch {
	case errors.Is(err, source.ErrPointer):
		s.firstPointerErr = cmp.Or(s.firstPointerErr, err)
		if !f.LastResort {
			s.pointerErrs[f.Name] = err
		}
	case err != nil:
		return err
	case !fits || mayBeMetadata && s.best != nil:
	case s.isCertain && f.Name == s.best.Name: // for example, both .json and .jsonl files
		s.bestFiles = format.FilterByName(s.files, func(name string) bool { return s.best.HasSuffix(name) || f.HasSuffix(name) })
	case s.isCertain:
		return mixedFormatsError(ctx, s.files, s.best, s.bestFiles, f, candidates)
	default:
		s.best, s.isCertain = f, !mayBeMetadata
		s.bestFiles = format.FilterByName(s.files, format.MemoizeByExt(func(name string) bool { return f.HasSuffix(name) || isSidecar(f, name) }))
	}
	return nil
}

func isSidecar(f *format.Format, name string) bool {
	return slices.Contains(f.Sidecars, path.Base(name))
}

// sniff inspects the first few files, which have f's extensions. It reports whether they are in format f, and whether
// they might be metadata rather than data.
func (s *detector) sniff(ctx context.Context, f *format.Format, files []source.File) (matches, mayBeMetadata bool, err error) {
	nonEmpty := source.Filter(files, func(file *source.File) bool { return file.Size != 0 })
	if len(nonEmpty) == 0 || f.Sniff == nil {
		return len(files) > 0, len(nonEmpty) == 0 || f.LastResort, nil
	}
	if f.HasManifest { // only the manifest identifies the format
		nonEmpty = nonEmpty[max(0, slices.IndexFunc(nonEmpty, func(file source.File) bool { return !f.HasRows(file.Name) })):]
	}
	for _, file := range nonEmpty[:min(len(nonEmpty), 10)] { // the first files may be corrupt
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
func detectByContent(ctx context.Context, files []source.File) (*format.Format, []source.File, error) {
	if len(files) == 0 {
		return nil, nil, ErrUnknown
	}
	head, err := format.Head(ctx, files[0])
	if err != nil {
		return nil, nil, err
	}
	for _, f := range Formats() {
		if f.Sniff != nil && f.Sniff(head) {
			return f, filterBySameExt(files[0], files), nil
		}
	}
	return nil, nil, ErrUnknown
}

// filterBySameExt returns the files that have the same extension as example.
func filterBySameExt(example source.File, files []source.File) []source.File {
	ext := path.Ext(format.BareName(example.Name))
	return format.FilterByName(files, func(name string) bool { return path.Ext(format.BareName(name)) == ext })
}
