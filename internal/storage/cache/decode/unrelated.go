package decode

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/base/lazy"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
	"github.com/shardfeed/shardfeed/internal/storage/note"
)

// Schemas compares the schemas of files, in order to detect files that belong to different tables. An example is a
// folder with documents in some files and their attributes in others. Reading it as one table produces rows in which
// most values are null. The zero value is ready to use.
//
// The files of one table may differ too, because columns are added and removed over time. A file is therefore
// considered part of the same table as a wider file (one with at least as many columns) in any of these cases:
//
//   - It adds no column.
//   - Both files contain images. The column names may differ, as jpg and png do in WebDataset.
//   - They share a content column, such as text.
//   - They share a numeric column, such as label, and the file adds no more columns than it shares.
//
// Sharing only key columns, such as id and source, is not enough. It does leave room for a renamed or replaced column,
// though, if the files are numbered parts of one series, or if nearly all columns are shared. Such files cause only a warning.
type Schemas struct {
	files   []string          // the first file with each set of top-level column names
	columns [][]format.Column // columns[i] belongs to files[i]
	seen    map[string]bool   // sets of column names already added, each sorted and joined into a string
	last    []format.Column   // the previous file's columns, which the next file usually repeats
}

// maxSchemas is the maximum number of schemas to compare. It limits the work if every file has different columns.
const maxSchemas = 1000

// fileSchema holds the top-level columns of a file.
type fileSchema struct {
	file  string
	names []string
	roles map[string]role
}

// role classifies a column by its purpose. The higher the role of a column that two files share, the more likely they
// belong to the same table.
type role int

const (
	roleKey     role = iota + 1 // an identifier, whose name matches keyName
	roleNumber                  // a scalar number
	roleContent                 // any other non-image data, such as text, a list or a struct
	roleImage
)

// keyName matches the names of columns that identify a row or its source. Unrelated tables often share them.
var keyName = lazy.Regexp(`[a-z]I[dD]$|(?i)(^|[-_ ])(id|uu?id|guid|docid|key|idx|index|hash|name|source|url|path|file|filename|` +
	`split|version|lang|language|date|time|timestamp|added|created|updated|at|meta|metadata)_*$`)

// Add records the columns of a file, unless an earlier file had the same top-level names.
func (s *Schemas) Add(file string, columns []format.Column) {
	sameName := func(a, b format.Column) bool { return a.Name == b.Name }
	if len(s.files) == maxSchemas || slices.EqualFunc(s.last, columns, sameName) {
		return
	}
	s.last = columns
	names := make([]string, len(columns))
	for i, c := range columns {
		names[i], _, _ = strings.Cut(c.Name, ".")
	}
	slices.Sort(names)
	key := strings.Join(slices.Compact(names), "\x00")
	if s.seen[key] {
		return
	}
	if s.seen == nil {
		s.seen = map[string]bool{}
	}
	s.seen[key] = true
	s.files = append(s.files, file)
	s.columns = append(s.columns, columns)
}

// schemaOf classifies each top-level column of a file. A struct column is classified by its first field.
func schemaOf(file string, columns []format.Column) fileSchema {
	s := fileSchema{file: file, roles: map[string]role{}}
	for _, c := range columns {
		name, _, nested := strings.Cut(c.Name, ".")
		if name == "" || s.roles[name] != 0 {
			continue
		}
		s.names = append(s.names, name)
		switch {
		case c.Kind == ipcfile.Image:
			s.roles[name] = roleImage
		case keyName().MatchString(name):
			s.roles[name] = roleKey
		case !nested && len(c.Shape) == 0 && c.Kind != "":
			s.roles[name] = roleNumber
		default:
			s.roles[name] = roleContent
		}
	}
	return s
}

// Compare returns a doubt if two files belong to different tables. Otherwise it returns a warning if their columns may
// also be two versions of one schema, or "" if all files belong together. Every file except the widest must be related
// to a wider file. Two files with no common columns are therefore accepted if a third file has the columns of both.
func (s *Schemas) Compare() (doubt *note.Doubt, warning string) {
	if len(s.files) < 2 {
		return nil, ""
	}
	widestFirst := make([]fileSchema, len(s.files))
	for i, file := range s.files {
		widestFirst[i] = schemaOf(file, s.columns[i])
	}
	slices.SortStableFunc(widestFirst, func(a, b fileSchema) int { return len(b.names) - len(a.names) })
	for i, narrow := range widestFirst {
		if i == 0 || slices.ContainsFunc(widestFirst[:i], narrow.isRelated) {
			continue
		}
		wide := widestFirst[0]
		for _, pair := range [][2]fileSchema{{narrow, wide}, {wide, narrow}} {
			if part, other := pair[0], pair[1]; part.lacksHeaderOf(other) {
				cause := fmt.Sprintf("%s seems to be a part that lacks the header row of %s, because its columns are %.40q instead of %.40q",
					part.file, other.file, part.columnsNotIn(other, 10), other.columnsNotIn(part, 10))
				return &note.Doubt{Cause: cause, Advice: "add that header to every part, or open the files separately if they are different tables"}, ""
			}
		}
		cause := fmt.Sprintf("%s and %s seem to belong to different tables: columns %q appear only in the first file, "+
			"and columns %q only in the second; tables are not joined, so missing columns would be read as null",
			wide.file, narrow.file, wide.columnsNotIn(narrow, 10), narrow.columnsNotIn(wide, 10))
		const advice = "open only the directory or files of a single table"
		if !slices.ContainsFunc(widestFirst[:i], narrow.mayBeOtherVersion) {
			return &note.Doubt{Cause: cause, Advice: advice}, ""
		}
		warning = cmp.Or(warning, cause+"; "+advice)
	}
	return nil, warning
}

// seriesPart matches the parts of a path that vary among the files of one table: numbers, hexadecimal IDs, and the
// values of Hive partitions.
var seriesPart = lazy.Regexp(`=[^/]*/|\b[0-9a-f]{4,}\b|[0-9]+`)

// mayBeOtherVersion reports whether s and wide may belong to one table, although they share only key columns.
func (s fileSchema) mayBeOtherVersion(wide fileSchema) bool {
	added := len(s.columnsNotIn(wide, len(s.names)))
	shared := len(s.names) - added
	return shared >= 3*added || shared > 0 && s.series() == wide.series()
}

// series returns the name of the file without the parts that vary among the files of one table.
func (s fileSchema) series() string {
	return seriesPart().ReplaceAllString(format.TrimCompression(s.file), "0")
}

// lacksHeaderOf reports whether s is a text table that seems to continue other, but has no header. Its columns are then
// named f0, f1 and so on, or after the values in its first row.
func (s fileSchema) lacksHeaderOf(other fileSchema) bool {
	isText := format.HasSuffix(s.file, []string{".csv", ".tsv", ".txt"})
	sharesNames := slices.EqualFunc(s.names, other.names, strings.EqualFold) || len(s.columnsNotIn(other, len(s.names))) < len(s.names)
	if !isText || len(s.names) != len(other.names) || sharesNames {
		return false
	}
	return s.names[0] == "f0" || other.names[0] != "f0" && s.series() == other.series()
}

// isRelated reports whether s seems to belong to the same table as wide, which has at least as many columns. See
// [Schemas] for the rules.
func (s fileSchema) isRelated(wide fileSchema) bool {
	added, keys, numbers := 0, 0, 0
	for name, r := range s.roles {
		switch other := wide.roles[name]; {
		case r == roleImage && wide.hasImage():
			return true
		case other == 0:
			added++
		case max(r, other) >= roleContent:
			return true
		case r == roleNumber:
			numbers++
		default:
			keys++
		}
	}
	return added == 0 || numbers > 0 && keys+numbers >= added
}

func (s fileSchema) hasImage() bool {
	return slices.ContainsFunc(s.names, func(name string) bool { return s.roles[name] == roleImage })
}

// columnsNotIn returns the names of up to limit columns that are in s but not in other.
func (s fileSchema) columnsNotIn(other fileSchema, limit int) []string {
	names := slices.DeleteFunc(slices.Clone(s.names), func(name string) bool { return other.roles[name] != 0 })
	return names[:min(len(names), limit)]
}
