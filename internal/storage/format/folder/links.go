package folder

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
	"unicode/utf8"

	"golang.org/x/text/unicode/norm"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/base/lazy"
	"github.com/shardfeed/shardfeed/internal/rows/correction"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/storage/source"
	"github.com/shardfeed/shardfeed/internal/value"
)

// pathColumn matches the names of metadata columns and fields that contain file paths.
var pathColumn = lazy.Regexp(`^(?:(.+)_|(.+\.))?file_name(s?)$`)

// contentColumnName returns the name that a path column gets once its paths are replaced by file contents. For
// images, "file_name" becomes "image", "file_names" becomes "images", and "mask_file_name" or "mask_file_names"
// becomes "mask". Other names are returned unchanged.
func contentColumnName(m *format.MediaType, name string) string {
	if match := pathColumn().FindStringSubmatch(name); match != nil {
		return cmp.Or(match[1], match[2]+m.Column+match[3])
	}
	return name
}

// pathResolver resolves the paths in a folder's metadata files to media files.
type pathResolver struct {
	files       []source.File
	indexByName map[string]int         // maps a file name to its index in files
	isListed    []bool                 // for each file, whether a metadata row refers to it
	refColumns  map[string]bool        // the columns that store file references instead of copied contents
	columns     map[string]mediaColumn // the columns whose paths are replaced by files, by original name
	skipped     map[metadataRow]bool   // the rows that belong to another split, or lack a file

	hasUndecodedNames bool // whether the name of a media file is not valid UTF-8
	keepsPaths        bool // whether the metadata has a file_name column that is kept as text
	// trustsIndex is format.Choice.TrustsIndex. Only a missing image then makes a row bad, and any other column that lacks a
	// file is kept as text.
	trustsIndex bool
}

// metadataRow identifies a row of metadata.
type metadataRow struct {
	block *metadataBlock
	row   int
}

// mediaColumn describes a metadata column whose paths are replaced by the contents of media files.
type mediaColumn struct {
	*format.MediaType
	name         string
	isPathColumn bool // true if the values themselves are paths, false if the paths are in nested fields
	// missing is the error for the first row that refers to a nonexistent file. Such a column cannot be read.
	missing error
}

// newPathResolver finds the metadata columns whose paths refer to set.Files. If set.Mode.Skip is not nil, rows that lack a
// file in a column of set.Required are passed to it and omitted.
func newPathResolver(notes note.Sink, set *format.Set, blocks []*metadataBlock) (*pathResolver, error) {
	files, required, trustsIndex, skip := set.Files, set.Required, set.Choice.TrustsIndex, set.Mode.Skip
	l := &pathResolver{
		files:       files,
		indexByName: make(map[string]int, len(files)),
		isListed:    make([]bool, len(files)),
		refColumns:  map[string]bool{},
		columns:     map[string]mediaColumn{},
		skipped:     map[metadataRow]bool{},
		trustsIndex: trustsIndex,
	}
	l.skipOtherSplits(blocks, set.OtherSamples)
	isSample := format.MemoizeByExt(format.IsMediaFile)
	for i, f := range files {
		if !isSample(f.Name) {
			continue
		}
		l.indexByName[f.Name] = i
		l.hasUndecodedNames = l.hasUndecodedNames || !utf8.ValidString(f.Name)
		composed := norm.NFC.String(f.Name) // macOS stores file names in decomposed Unicode form
		if _, ok := l.indexByName[composed]; !ok {
			l.indexByName[composed] = i
		}
	}
	hasImages := len(format.FilterByName(files, format.IsCommonImage)) > 0
	names, missing := l.findMediaColumns(blocks)
	if skip != nil && len(missing) > 0 {
		if err := l.skipRowsWithMissingFiles(notes, blocks, names, required, hasImages, skip); err != nil {
			return nil, err
		}
		_, missing = l.findMediaColumns(blocks)
	}
	main, isMainResolved := l.columns[format.FileName]
	if err := missing[format.FileName]; err != nil && (hasImages || !trustsIndex && isMainResolved && !names[main.name]) {
		if isMainResolved { // otherwise every row would be skipped
			err = fault.Optionf("%w; restore the file, or set Options.SkipBad to skip such rows", err)
		}
		return nil, err
	}
	for _, name := range slices.Sorted(maps.Keys(names)) {
		switch to, isResolved := l.columns[name]; {
		case to.isPathColumn && names[to.name]:
			notes.Warnf("%s: column %q contains paths instead of file contents because a column named %q "+
				"already exists; rename the existing column", blocks[0].file.Name, name, to.name)
			delete(l.columns, name)
		case missing[name] == nil:
		case isResolved && !trustsIndex:
			to.missing = fault.Optionf("%w; restore the file, or set Options.SkipBad to skip the rows that lack a file in column %q",
				missing[name], to.name)
			l.columns[name] = to
		default:
			notes.Warnf("%v, so column %q contains paths instead of file contents", missing[name], name)
			delete(l.columns, name)
		}
	}
	l.keepsPaths = names[format.FileName] && l.columns[format.FileName].MediaType == nil
	return l, nil
}

// skipOtherSplits adds to l.skipped the rows whose file_name begins with one of the sorted prefixes.
func (l *pathResolver) skipOtherSplits(blocks []*metadataBlock, prefixes []string) {
	for _, m := range blocks {
		if i := slices.IndexFunc(m.columns, func(c format.Column) bool { return c.Name == format.FileName }); i >= 0 && prefixes != nil {
			l.forEachPath(m, m.columns[i], func(row int, name string) {
				name = CleanPath(name)
				next, isEqual := slices.BinarySearch(prefixes, name)
				l.skipped[metadataRow{m, row}] = isEqual || next > 0 && strings.HasPrefix(name, prefixes[next-1])
			})
		}
	}
}

// findMediaColumns adds to l.columns the columns in which at least one path refers to an existing file. It returns the
// names of all columns, and for each the error for its first missing file, if any. It ignores skipped rows.
func (l *pathResolver) findMediaColumns(blocks []*metadataBlock) (names map[string]bool, missing map[string]error) {
	names, missing = map[string]bool{}, map[string]error{}
	for _, m := range blocks {
		for _, c := range m.columns {
			names[c.Name] = true
			l.forEachPath(m, c, func(row int, name string) {
				if i, ok := l.lookup(m, name); !ok && missing[c.Name] == nil {
					missing[c.Name] = l.missingFileError(m, row, name)
				} else if ok && l.columns[c.Name].MediaType == nil {
					medium := format.MediaTypeOf(l.files[i].Name)
					l.columns[c.Name] = mediaColumn{MediaType: medium, name: contentColumnName(medium, c.Name), isPathColumn: pathColumn().MatchString(c.Name)}
				}
			})
		}
	}
	return names, missing
}

// forEachPath calls visit for each file path in column c of m, except in skipped rows.
func (l *pathResolver) forEachPath(m *metadataBlock, c format.Column, visit func(row int, name string)) {
	column := mediaColumn{MediaType: format.ImageMedia, isPathColumn: pathColumn().MatchString(c.Name)}
	mayHavePaths := column.isPathColumn || c.Kind == ipcfile.JSON || c.Kind == ipcfile.Value
	for row := 0; mayHavePaths && row < c.Rows; row++ {
		if !l.skipped[metadataRow{m, row}] {
			column.replacePaths(c.Value(row), func(name string) []byte {
				visit(row, name)
				return nil
			})
		}
	}
}

// skipRowsWithMissingFiles finds the rows that refer to a missing file in file_name or in a required column. If required is
// empty, all columns are. It reports each row to skip, and records it in l.skipped. names is the set of all columns.
func (l *pathResolver) skipRowsWithMissingFiles(
	notes note.Sink, blocks []*metadataBlock, names map[string]bool, required []string, hasImages bool,
	skip func(*format.RowError) error,
) error {
	var bad []*format.RowError
	skipped := map[metadataRow]bool{}
	skippedAnyway := map[metadataRow]bool{} // the rows that lack an image or a named column; skipping any other is a correction
	for _, m := range blocks {
		for _, c := range m.columns {
			to, isResolved := l.columns[c.Name]
			isMain, isNamed := c.Name == format.FileName, slices.Contains(required, to.name)
			isMainImage, staysText := isMain && hasImages, to.isPathColumn && names[to.name]
			isRequired := isMainImage || !l.trustsIndex && !staysText && (isMain || isNamed || len(required) == 0)
			if !isResolved || !isRequired {
				continue
			}
			l.forEachPath(m, c, func(row int, name string) {
				if _, ok := l.lookup(m, name); ok {
					return
				}
				at := metadataRow{m, row}
				if !skipped[at] {
					skipped[at], bad = true, append(bad, l.missingFileError(m, row, name))
				}
				if isMainImage || isNamed && to.isPathColumn {
					skippedAnyway[at] = true
				}
			})
		}
	}
	if len(bad) == 0 {
		return nil
	}
	for _, row := range bad {
		if err := skip(row); err != nil {
			return err
		}
	}
	maps.Copy(l.skipped, skipped)
	if len(skippedAnyway) < len(skipped) {
		notes.Correct(correction.MissingClips)
	}
	// The cache replays this warning in later runs, which do not call skip.
	notes.Warnf("%v; rows with a missing file are skipped (%d in total)", bad[0], len(bad))
	return nil
}

// missingFileError returns the error for a metadata row that refers to the nonexistent file name.
func (l *pathResolver) missingFileError(m *metadataBlock, row int, name string) *format.RowError {
	medium := format.MediaTypeOf(name)
	if medium == nil {
		medium = cmp.Or(format.MainMediaType(l.files), format.ImageMedia)
	}
	err := fmt.Errorf("cannot find %s %q relative to the metadata file", medium.Column, name)
	if format.IsHEIC(name) {
		err = fmt.Errorf("cannot read the image %q; %s, and update the metadata file", name, format.HEICAdvice)
	} else if IsOutside(name) {
		err = fmt.Errorf("%w; %s", err, OutsideAdvice)
	} else if l.hasUndecodedNames {
		err = fmt.Errorf("%w; some file names are not UTF-8, so %s", err, unzipWithEncodingAdvice)
	}
	return &format.RowError{File: m.file.Name, Row: m.firstRow + row, Err: err}
}

// lookup resolves name, a path relative to the directory of m's metadata file, to an index in l.files.
func (l *pathResolver) lookup(m *metadataBlock, name string) (index int, ok bool) {
	dir, _ := path.Split(m.file.Name)
	if index, ok = l.indexByName[dir+path.Clean(name)]; !ok {
		index, ok = l.indexByName[norm.NFC.String(dir)+CleanPath(name)]
	}
	return index, ok
}

// CleanPath returns the canonical spelling of a path in a metadata file.
func CleanPath(name string) string {
	return norm.NFC.String(path.Clean(strings.ReplaceAll(name, `\`, "/")))
}

// IsOutside reports whether a path in a metadata file refers to a media file that is not below the metadata file's directory.
func IsOutside(name string) bool {
	return outsidePath().MatchString(CleanPath(name)) && format.IsMediaFile(name)
}

var outsidePath = lazy.Regexp(`^(\.\.|~|[A-Za-z]:)?/`)

// OutsideAdvice says how to read the files for which IsOutside returns true.
const OutsideAdvice = "paths in file_name must not be absolute or begin with ../, so add a symbolic link to the files' directory " +
	"beside the metadata file and list the paths through that link, or open the metadata file itself and load the files in a transform"

// useReferences marks the columns with one path per row to store file references instead of copied contents. Files
// inside lists and records are still copied.
func (l *pathResolver) useReferences(blocks []*metadataBlock) {
	for name := range l.columns {
		l.refColumns[name] = true
	}
	for _, m := range blocks {
		for _, c := range m.columns {
			if c.Kind != ipcfile.Text && c.Kind != "" {
				delete(l.refColumns, c.Name)
			}
		}
	}
}

// convertNestedColumns converts the list and record columns that contain paths to the binary ipcfile.Value encoding.
// Unlike JSON, it can hold file contents without base64.
func (l *pathResolver) convertNestedColumns(blocks []*metadataBlock) {
	for _, m := range blocks {
		for i, c := range m.columns {
			if _, ok := l.columns[c.Name]; ok && c.IsNested() {
				m.columns[i] = c.As(format.BytesColumn(c.Name, ipcfile.Value))
			}
		}
	}
}

// newSample returns the sample for the given row of m. If addFileName is set, the sample also stores the path of its
// main file in the file_name column.
func (l *pathResolver) newSample(m *metadataBlock, row int, addFileName bool) (r sample) {
	var first *source.File
	var fileName string
	var refs []format.Ref
	for _, c := range m.columns {
		if to, ok := l.columns[c.Name]; ok {
			to.replacePaths(c.Value(row), func(name string) []byte {
				i, exists := l.lookup(m, name)
				if to.missing != nil {
					l.isListed[i] = l.isListed[i] || exists
					return nil
				}
				f := &l.files[i]
				if first == nil || c.Name == format.FileName {
					fileName = name
				}
				first, l.isListed[i] = cmp.Or(first, f), true
				if c.Name == "file_name" {
					r.main = f
				}
				if l.refColumns[c.Name] {
					refs, r.referencedBytes = append(refs, sampleRef(to.MediaType, l.files, i)), r.referencedBytes+f.Size
				} else {
					r.files = append(r.files, *f)
				}
				return nil
			})
		}
	}
	if r.main == nil {
		r.main = &source.File{Name: cmp.Or(first, &m.file).Name, Size: r.copiedBytes() + r.referencedBytes}
	}
	r.setColumns = func(_ context.Context, _ int, rows *format.Rows, contents [][]byte) error {
		refs := refs
		for _, c := range m.columns {
			name, cell := c.Name, c.Value(row)
			to, linked := l.columns[name]
			if to.missing != nil { // folder.read marks the column as unreadable
				name, cell = to.name, nil
			} else if text, _ := cell.(format.Text); len(text) > 0 && l.refColumns[name] {
				name, cell = to.name, refs[0]
				refs = refs[1:]
			} else if linked {
				name, cell = to.name, to.replacePaths(cell, func(string) (content []byte) {
					content, contents = contents[0], contents[1:]
					return content
				})
			}
			if encoded, ok := cell.(value.Buffer); ok {
				cell = []byte(encoded)
			}
			if err := rows.Set(name, cell); err != nil {
				return err
			}
		}
		if !addFileName || l.keepsPaths {
			return nil
		}
		return setFileName(rows, fileName)
	}
	return r
}
