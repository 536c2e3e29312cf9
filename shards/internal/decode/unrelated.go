package decode

import (
	"fmt"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/lazy"
	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/ipcfile"
)

// Schemas finds files that belong to different tables, such as documents and their attributes. Reading
// them as one gives rows in which most values are null. The zero value has no files.
//
// The files of one table may differ, too: columns are added and removed over time. So two files are
// unrelated only if each has a column that the other lacks, and the columns that they share say little.
// They do if all are keys such as id and source. Keys and single numbers, such as a label, say little
// only if they are fewer than the columns that either file has of its own.
type Schemas struct {
	files   []string
	columns [][]format.Column // of each of these files
	seen    map[string]bool   // the outermost names of each of these files
	last    []format.Column
}

// maxSchemas limits the work for data in which each file has other columns.
const maxSchemas = 1000

// fileSchema is the outermost columns of a file.
type fileSchema struct {
	file  string
	names []string
	roles map[string]role
}

// role is how much it says about two files if both have a column.
type role int

const (
	roleKey role = iota + 1
	roleNumber
	roleContent
	roleImage // also if the names differ, as jpg and png of WebDataset do
)

// keyName matches the columns that many tables have: they identify a row, or say where it is from.
var keyName = lazy.Regexp(`[a-z]I[dD]$|(?i)(^|[-_ ])(id|uu?id|guid|docid|key|idx|index|hash|name|source|url|path|file|filename|` +
	`split|version|lang|language|date|time|timestamp|added|created|updated|at|meta|metadata)_*$`)

// Add adds the columns of a file.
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

// Warning names two files that are unrelated, or is "". A file that is related to both makes them
// related, if it has more columns.
func (s *Schemas) Warning() string {
	if len(s.files) < 2 {
		return ""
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
		const text = "%s and %s seem to belong to different tables: only the first has the columns %q, and only the second %q. Rows aren't joined, so these are null in the rows of the other file: open only the directory or the files of one table"
		return fmt.Sprintf(text, wide.file, narrow.file, wide.without(narrow, 10), narrow.without(wide, 10))
	}
	return ""
}

// isRelated reports whether s may belong to the same table as a file that has at least as many columns.
func (s fileSchema) isRelated(wide fileSchema) bool {
	own, keys, numbers := 0, 0, 0
	for name, r := range s.roles {
		switch other := wide.roles[name]; {
		case r == roleImage && wide.hasImage():
			return true
		case other == 0:
			own++
		case max(r, other) >= roleContent:
			return true
		case r == roleNumber:
			numbers++
		default:
			keys++
		}
	}
	return own == 0 || numbers > 0 && keys+numbers >= own
}

func (s fileSchema) hasImage() bool {
	return slices.ContainsFunc(s.names, func(name string) bool { return s.roles[name] == roleImage })
}

// without returns at most limit of the columns that another file lacks.
func (s fileSchema) without(other fileSchema, limit int) []string {
	names := slices.DeleteFunc(slices.Clone(s.names), func(name string) bool { return other.roles[name] != 0 })
	return names[:min(len(names), limit)]
}
