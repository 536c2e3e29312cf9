package folder

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"golang.org/x/text/unicode/norm"

	"github.com/shardfeed/shardfeed/internal/base/lazy"
	"github.com/shardfeed/shardfeed/internal/value"
	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/ipcfile"
	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// pathColumn matches the names of metadata columns and fields that contain file paths.
var pathColumn = lazy.Regexp(`^(?:(.+)_|(.+\.))?file_name(s?)$`)

// contentColumnName returns the name that a path column gets once its paths are replaced by file contents. For
// images, "file_name" becomes "image", "file_names" becomes "images", and "mask_file_name" or "mask_file_names"
// becomes "mask". Other names are returned unchanged.
func fileColumn(m *format.Medium, name string) string {
	if match := pathColumn().FindStringSubmatch(name); match != nil {
		return cmp.Or(match[1], match[2]+m.Column+match[3])
	}
	return name
}

// pathResolver resolves the paths in a folder's metadata files to media files.
type links struct {
	files   []source.File
	numbers map[string]int       // maps a file name to its index in files
	named   []bool               // for each file, whether a metadata row refers to it
	inPlace map[string]bool      // the columns that store file references instead of copied contents
	columns map[string]link      // the columns whose paths are replaced by files, by original name
	skipped map[metadataRow]bool // the rows that are skipped because a file is missing

	keepsPaths bool // whether the metadata has a file_name column that is kept as text
}

// metadataRow identifies a row of metadata.
type metadataRow struct {
	block *metadata
	row   int
}

// mediaColumn describes a metadata column whose paths are replaced by the contents of media files.
type link struct {
	*format.Medium
	name  string
	paths bool // true if the values themselves are paths, false if the paths are in nested fields
}

// newPathResolver finds the metadata columns in which every path refers to an existing file. Other columns keep their
// paths as text. required lists the columns that the user needs (Options.Required). If skip is not nil, rows that
// lack an essential file are passed to it and omitted.
func findLinks(ctx context.Context, files []source.File, all []*metadata, required []string, skip func(*format.RowError) error) (*links, error) {
	l := &links{files: files, numbers: make(map[string]int, len(files)), named: make([]bool, len(files)), inPlace: map[string]bool{}, columns: map[string]link{}}
	isSample := format.ByExt(format.IsSample)
	for i, f := range files {
		if !isSample(f.Name) {
			continue
		}
		l.numbers[f.Name] = i
		composed := norm.NFC.String(f.Name) // macOS stores file names in decomposed Unicode form
		if _, ok := l.numbers[composed]; !ok {
			l.numbers[composed] = i
		}
	}
	hasImages := len(format.FilesWith(files, format.IsCommonImage)) > 0
	if skip != nil {
		if err := l.skipMissing(ctx, all, l.essentialColumns(all, required, hasImages), skip); err != nil {
			return nil, err
		}
	}
	names, missing := map[string]bool{}, map[string]error{}
	for _, m := range all {
		for _, c := range m.columns {
			names[c.Name] = true
			paths := pathColumn().MatchString(c.Name)
			for row := 0; row < c.Rows && (paths || c.Kind == ipcfile.JSON || c.Kind == ipcfile.Value); row++ {
				if l.skipped[metadataRow{m, row}] {
					continue
				}
				link{format.ImageMedium, "", paths}.replace(c.Value(row), func(name string) []byte {
					if i, ok := l.find(m, name); !ok && missing[c.Name] == nil {
						missing[c.Name] = l.errMissing(m, row, name)
					} else if ok && l.columns[c.Name].Medium == nil {
						of := format.MediumOf(files[i].Name)
						l.columns[c.Name] = link{of, fileColumn(of, c.Name), paths}
					}
					return nil
				})
			}
		}
	}
	if err := missing["file_name"]; err != nil && hasImages {
		return nil, err
	}
	for _, name := range slices.Sorted(maps.Keys(names)) {
		to := l.columns[name]
		if missing[name] != nil {
			message := fmt.Sprintf("%v, so column %q contains paths instead of file contents", missing[name], name)
			if to.paths && !names[to.name] {
				message += fmt.Sprintf("; to skip such rows instead, set Options.SkipBad and add %q to Options.Columns", to.name)
			}
			format.Warn(ctx, message)
			delete(l.columns, name)
		} else if to.paths && names[to.name] {
			format.Warn(ctx, fmt.Sprintf("%s: column %q contains paths instead of file contents because a column named %q "+
				"already exists; rename the existing column", all[0].file.Name, name, to.name))
			delete(l.columns, name)
		}
	}
	l.keepsPaths = names[format.FileName] && l.columns[format.FileName].Medium == nil
	return l, nil
}

// essentialColumns returns the path columns in which a missing file invalidates the row: file_name in an image
// dataset, and any column whose contents are listed in required. It omits a column if none of its files exist, since
// the paths themselves are then wrong.
func (l *links) essentialColumns(all []*metadata, required []string, hasImages bool) map[string]bool {
	names := map[string]bool{}
	contentNames := map[string]string{} // such as "mask" for "mask_file_name"
	for _, m := range all {
		for _, c := range m.columns {
			names[c.Name] = true
			hasPaths := pathColumn().MatchString(c.Name)
			for row := 0; hasPaths && row < c.Rows && contentNames[c.Name] == ""; row++ {
				eachPath(c, row, func(name string) {
					if i, ok := l.find(m, name); ok {
						contentNames[c.Name] = fileColumn(format.MediumOf(l.files[i].Name), c.Name)
					}
				})
			}
		}
	}
	essential := map[string]bool{}
	for name, contentName := range contentNames {
		isRequired := slices.Contains(required, contentName) && !names[contentName]
		essential[name] = isRequired || hasImages && name == format.FileName
	}
	return essential
}

// forEachPath calls visit for each file path in the given row of column c.
func eachPath(c format.Column, row int, visit func(name string)) {
	link{format.ImageMedium, "", true}.replace(c.Value(row), func(name string) []byte {
		visit(name)
		return nil
	})
}

// skipRowsWithMissingFiles finds the rows that refer to a missing file in one of the essential columns. It reports
// each row to skip, and records it in l.skipped.
func (l *links) skipMissing(ctx context.Context, all []*metadata, essential map[string]bool, skip func(*format.RowError) error) error {
	var bad []*format.RowError
	skipped := map[metadataRow]bool{}
	for _, m := range all {
		for _, c := range m.columns {
			for row := 0; essential[c.Name] && row < c.Rows; row++ {
				eachPath(c, row, func(name string) {
					at := metadataRow{m, row}
					if _, ok := l.find(m, name); !ok && !skipped[at] {
						skipped[at] = true
						bad = append(bad, l.errMissing(m, row, name))
					}
				})
			}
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
	l.skipped = skipped
	// The cache replays this warning in later runs, which do not call skip.
	format.Warn(ctx, fmt.Sprintf("%v; rows with a missing file are skipped (%d in total)", bad[0], len(bad)))
	return nil
}

// missingFileError returns the error for a metadata row that refers to the nonexistent file name.
func (l *links) errMissing(m *metadata, row int, name string) *format.RowError {
	medium := format.MediumOf(name)
	if medium == nil {
		medium = cmp.Or(format.MainMedium(l.files), format.ImageMedium)
	}
	return &format.RowError{File: m.file.Name, Row: m.first + row, Err: fmt.Errorf("cannot find %s %q relative to the metadata file", medium.Column, name)}
}

// lookup resolves name, a path relative to the directory of m's metadata file, to an index in l.files.
func (l *links) find(m *metadata, name string) (number int, ok bool) {
	dir, _ := path.Split(m.file.Name)
	if number, ok = l.numbers[dir+path.Clean(name)]; !ok {
		number, ok = l.numbers[norm.NFC.String(dir+path.Clean(strings.ReplaceAll(name, `\`, "/")))]
	}
	return number, ok
}

// useReferences marks the columns with one path per row to store file references instead of copied contents. Files
// inside lists and records are still copied.
func (l *links) keepInPlace(all []*metadata) {
	for name := range l.columns {
		l.inPlace[name] = true
	}
	for _, m := range all {
		for _, c := range m.columns {
			if c.Kind != ipcfile.Text && c.Kind != "" {
				delete(l.inPlace, c.Name)
			}
		}
	}
}

// convertNestedColumns converts the list and record columns that contain paths to the binary ipcfile.Value encoding.
// Unlike JSON, it can hold file contents without base64.
func (l *links) keepNested(all []*metadata) {
	for _, m := range all {
		for i, c := range m.columns {
			if _, ok := l.columns[c.Name]; ok && c.IsNested() {
				m.columns[i] = c.As(format.BytesColumn(c.Name, ipcfile.Value))
			}
		}
	}
}

// newSample returns the sample for the given row of m. If addFileName is set, the sample also stores the path of its
// main file in the file_name column.
func (l *links) row(m *metadata, row int, named bool) (r sample) {
	var first *source.File
	var fileName string
	var refs []format.Ref
	for _, c := range m.columns {
		if to, ok := l.columns[c.Name]; ok {
			to.replace(c.Value(row), func(name string) []byte {
				i, _ := l.find(m, name)
				f := &l.files[i]
				if first == nil || c.Name == format.FileName {
					fileName = name
				}
				first, l.named[i] = cmp.Or(first, f), true
				if c.Name == "file_name" {
					r.main = f
				}
				if l.inPlace[c.Name] {
					refs, r.inPlace = append(refs, sampleRef(to.Medium, l.files, i)), r.inPlace+f.Size
				} else {
					r.files = append(r.files, *f)
				}
				return nil
			})
		}
	}
	if r.main == nil {
		r.main = &source.File{Name: cmp.Or(first, &m.file).Name, Size: r.size() + r.inPlace}
	}
	r.set = func(_ context.Context, _ int, rows *format.Rows, contents [][]byte) error {
		refs := refs
		for _, c := range m.columns {
			name, cell := c.Name, c.Value(row)
			to, linked := l.columns[name]
			if text, _ := cell.(format.Text); len(text) > 0 && l.inPlace[name] {
				name, cell = to.name, refs[0]
				refs = refs[1:]
			} else if linked {
				name, cell = to.name, to.replace(cell, func(string) (content []byte) {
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
		if !named || l.keepsPaths {
			return nil
		}
		return setFileName(rows, fileName)
	}
	return r
}
