package json

import (
	"bytes"
	"encoding/json"
	"fmt"
	"hash/crc32"
	"slices"
	"strconv"
	"strings"

	"github.com/shardfeed/shardfeed/internal/base/lazy"
)

// memberSummary summarizes one member of a JSON file's outer object, for layout detection.
type outline struct {
	key     string
	kind    byte   // the first byte of the member's value, such as '{' or '['
	item    byte   // the first byte of the first value nested in that array or object
	entries int    // the number of entries in the array or object
	keys    uint32 // a checksum of the nested object's keys
	indexed bool   // whether the nested keys look like a pandas index
}

// indexKey matches the numbers, dates and tuples that pandas writes for an index.
var indexKey = lazy.Regexp(`^(-?\d+(\.\d+)?$|\d{4}-\d\d-\d\d|\(.*,.*\)$)`)

var numberList = lazy.Regexp(`^\[\s*[-\d]`)

// summarizeMembers consumes the next JSON object, and returns a summary of each member, up to a limit. If it finds
// column names or a table schema written by pandas, it records them in l.
func (s *tokenReader) outlines(l *fileLayout) (all []outline) {
	for key := range s.entries {
		m := outline{key: key, kind: s.peek(), indexed: true}
		if m.kind != '{' && m.kind != '[' || len(all) > maxNames {
			s.value()
		} else if key != "columns" && numberList().Match(s.Text[:min(len(s.Text), 100)]) { // much faster than reading each number
			m.entries = bytes.Count(s.value(), []byte(",")) + 1
		} else {
			for inner := range s.entries {
				m.entries++
				if m.entries == 1 {
					m.item = s.peek()
				}
				if m.kind == '{' {
					m.keys = crc32.Update(m.keys+1, crc32.IEEETable, []byte(inner))
				}
				m.indexed = m.indexed && (m.entries > 100 || indexKey().MatchString(inner))
				switch text := s.value(); {
				case key == "columns" && m.kind == '[' && m.entries <= maxNames+1:
					name := string(text)
					_ = json.Unmarshal(text, &name) // a non-string value keeps its JSON text
					l.names = append(l.names, name)
				case key == "schema" && inner == "fields":
					l.schema = bytes.HasPrefix(text, []byte("["))
				case key == "schema" && inner == "primaryKey":
					_ = json.Unmarshal(text, &l.index) // pandas writes a list
				}
			}
		}
		if len(all) <= maxNames {
			all = append(all, m)
		}
	}
	return all
}

// rowKeys lists the keys that typically contain a file's rows, and metadataKeys those that typically contain
// metadata.
var (
	rowKeys   = strings.Fields("data rows records items results examples samples instances entries")
	aboutKeys = strings.Fields("version meta metadata info count total status description license next previous page")
)

// objectShape summarizes the structure of a JSON file that consists of a single object, for layout detection.
type objectShape struct {
	members []outline
	data    outline  // the member "data", in which pandas stores the rows
	lists   []string // the keys whose values are arrays of objects, and so could hold the rows
	others  []string // the remaining keys, except those in metadataKeys

	objects  bool // whether all members are objects
	aligned  bool // whether all members have the same number of entries, with the same keys
	numbered bool // whether all keys look like a pandas index
	columns  bool // whether all members are arrays of equal length
	wrapped  bool // whether there is exactly one array of objects, and its key is in rowKeys
}

func shapeOf(members []outline) *objectShape {
	s := &objectShape{members: members}
	for _, m := range members {
		isEmptyRowList := m.kind == '[' && m.entries == 0 && slices.Contains(rowKeys, m.key)
		isObjectList := m.kind == '[' && m.item == '{'
		if isObjectList || isEmptyRowList {
			s.lists = append(s.lists, m.key)
		} else if !slices.Contains(aboutKeys, m.key) {
			s.others = append(s.others, m.key)
		}
		if m.key == "data" {
			s.data = m
		}
	}
	s.objects = s.every(func(m outline) bool { return m.kind == '{' })
	s.aligned = s.every(func(m outline) bool { return m.entries == members[0].entries && m.keys == members[0].keys })
	s.numbered = s.every(func(m outline) bool { return indexKey().MatchString(m.key) })
	s.columns = s.aligned && s.every(func(m outline) bool { return m.kind == '[' })
	s.wrapped = len(s.lists) == 1 && slices.Contains(rowKeys, s.lists[0])
	return s
}

// allMembers reports whether the object is non-empty and all of its members satisfy test.
func (s *objectShape) every(test func(outline) bool) bool {
	return len(s.members) > 0 && !slices.ContainsFunc(s.members, func(m outline) bool { return !test(m) })
}

// detect determines the layout of a file that consists of a single JSON object with the given members. If isOnlyFile
// is false, it is more inclined to treat the whole file as one row. It returns a warning if the layout is ambiguous.
func (l *fileLayout) detect(members []outline, alone bool) (warning string) {
	s := shapeOf(members)
	l.orient = "row"
	switch {
	case l.schema && s.data.kind == '[' && len(members) == 2:
		l.orient = "table"
	case l.names != nil && s.isPandasSplit():
		l.orient = "split"
	case s.isPandasColumns(alone):
		l.orient = "columns"
		if s.numbered {
			return `the outer JSON keys are read as columns, as in pandas; ` +
				`set Options.Orient to "columns" to confirm, or to "index" to read them as rows`
		}
	case s.objects && s.numbered:
		l.orient = "index"
		return s.lostKeysWarning()
	case l.lines:
	case s.columns && l.field != "":
		l.orient = "columns"
	case s.hasOneListOfRows(alone):
		l.orient = "records"
		l.field = strings.TrimPrefix(l.field+"."+s.lists[0], ".")
		if len(s.others) > 0 {
			return fmt.Sprintf(`reading rows from key %q and ignoring keys %q; `+
				`set Options.Field to %[1]q to confirm, or Options.Orient to "row" to read the file as one row`,
				l.field, s.others[:min(len(s.others), 10)])
		}
	default:
		return s.oneRowWarning(alone)
	}
	return ""
}

// isPandasSplit reports whether the object has pandas' "split" layout, as in {"columns": ["a"], "index": [0], "data":
// [[1]]}.
func (s *objectShape) isPandasSplit() bool {
	listsInData := s.data.kind == '[' && (s.data.item == '[' || s.data.entries == 0)
	return listsInData && s.every(func(m outline) bool { return m.key == "columns" || m.key == "index" || m.key == "data" })
}

// isPandasColumns reports whether the object has pandas' "columns" layout, as in {"a": {"0": 1, "1": 2}, "b": {"0":
// 3, "1": 4}}.
func (s *objectShape) isPandasColumns(alone bool) bool {
	if !s.objects || !s.aligned || len(s.members) > maxNames {
		return false
	}
	first := s.members[0]
	return first.indexed && (first.entries > 0 || alone)
}

// hasOneListOfRows reports whether the object wraps a single array of rows, as in {"version": 2, "data": [{"a": 1},
// {"a": 2}]}. The test is stricter if the dataset has several files.
func (s *objectShape) hasOneListOfRows(alone bool) bool {
	if len(s.lists) == 1 && len(s.others) == 0 {
		return alone || s.wrapped
	}
	return s.wrapped && alone && !s.columns
}

// discardedKeysWarning returns a warning that integer keys are discarded when the object's members are read as rows.
// It returns "" if every integer key equals its row index, since nothing is lost then.
func (s *objectShape) lostKeysWarning() string {
	for i, m := range s.members {
		if n, err := strconv.Atoi(m.key); err == nil && n != i {
			return fmt.Sprintf(`each entry of the JSON object is read as a row, and keys such as %q are discarded; `+
				`set Options.Orient to "index" to confirm, or store the keys inside the rows`, m.key)
		}
	}
	return ""
}

// oneRowWarning returns a warning for an object that is read as a single row, but looks as if it contained many rows.
// It returns "" if a single row is plausible.
func (s *objectShape) oneRowWarning(alone bool) string {
	const oneRow = `the file contains a single JSON object, which is read as one row; %s; ` +
		`if one row is intended, set Options.Orient to "row"`
	n := len(s.members)
	tableOfObjects := s.objects && n > 1 && (alone || s.aligned && n*s.members[0].entries > manyColumns)
	switch {
	case len(s.lists) > 0 && (alone || s.wrapped):
		return fmt.Sprintf(oneRow, fmt.Sprintf("set Options.Field to the key that contains the rows, one of %q",
			s.lists[:min(len(s.lists), 10)]))
	case alone && s.columns, tableOfObjects:
		return fmt.Sprintf(oneRow, `set Options.Orient to "columns" if the object's keys are columns, or to "index" if they are rows`)
	case alone && (s.numbered || n > manyColumns || slices.ContainsFunc(s.members, func(m outline) bool { return m.entries > 0 })):
		return fmt.Sprintf(oneRow, `set Options.Field to the path of the rows, as in "result.rows", or Options.Orient to "index" if each key is a row`)
	}
	return ""
}
