package json

import (
	"bytes"
	"encoding/json"
	"fmt"
	"hash/crc32"
	"slices"
	"strconv"
	"strings"

	"github.com/shardfeed/shardfeed/internal/lazy"
)

// outline describes a member of the object that has all rows of a file.
type outline struct {
	key     string
	kind    byte   // the first byte of its value
	item    byte   // the first byte of its first entry
	entries int    // of a list or an object
	keys    uint32 // a checksum of their keys
	indexed bool   // whether these look like the index of a DataFrame
}

// indexKey matches the numbers, dates and tuples that pandas writes for an index.
var indexKey = lazy.Regexp(`^(-?\d+(\.\d+)?$|\d{4}-\d\d-\d\d|\(.*,.*\)$)`)

var numberList = lazy.Regexp(`^\[\s*[-\d]`)

// outlines reads an object, and describes its first members. It sets what they say about the
// columns in l.
func (s *tokenReader) outlines(l *fileLayout) (all []outline) {
	for key := range s.entries {
		m := outline{key: key, kind: s.peek(), indexed: true}
		if m.kind != '{' && m.kind != '[' || len(all) > maxNames {
			s.value()
		} else if key != "columns" && numberList().Match(s.Text[:min(len(s.Text), 100)]) { // much faster as a whole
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
					_ = json.Unmarshal(text, &name) // other values than strings stay as they are written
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

// Keys that usually have the rows of a file, and keys that usually describe them.
var (
	rowKeys   = strings.Fields("data rows records items results examples samples instances entries")
	aboutKeys = strings.Fields("version meta metadata info count total status description license next previous page")
)

// detect sets the layout of a file that is one object. If alone is false, the data set has other
// files, so each may well be a row. It returns a warning if the object can be read in another way.
func (l *fileLayout) detect(members []outline, alone bool) (warning string) {
	every := func(is func(outline) bool) bool {
		return len(members) > 0 && !slices.ContainsFunc(members, func(m outline) bool { return !is(m) })
	}
	var lists, others []string
	var data outline
	for _, m := range members {
		if m.kind == '[' && (m.item == '{' || m.entries == 0 && slices.Contains(rowKeys, m.key)) {
			lists = append(lists, m.key)
		} else if !slices.Contains(aboutKeys, m.key) {
			others = append(others, m.key)
		}
		if m.key == "data" {
			data = m
		}
	}
	objects := every(func(m outline) bool { return m.kind == '{' })
	aligned := every(func(m outline) bool { return m.entries == members[0].entries && m.keys == members[0].keys })
	numbered := every(func(m outline) bool { return indexKey().MatchString(m.key) })
	columns := aligned && every(func(m outline) bool { return m.kind == '[' })
	wrapped := len(lists) == 1 && slices.Contains(rowKeys, lists[0])
	const oneRow = `the file is one object, which is read as one row: %s; set Options.Orient to "row" if one row is right`
	l.orient = "row"
	switch {
	case l.schema && data.kind == '[' && len(members) == 2:
		l.orient = "table"
	case l.names != nil && data.kind == '[' && (data.item == '[' || data.entries == 0) &&
		every(func(m outline) bool { return m.key == "columns" || m.key == "index" || m.key == "data" }):
		l.orient = "split"
	case objects && aligned && members[0].indexed && len(members) <= maxNames && (members[0].entries > 0 || alone):
		l.orient = "columns"
		if numbered {
			return `the outer keys are read as columns, as pandas does: set Options.Orient to "columns" if that is right, or to "index" if they are rows`
		}
	case objects && numbered:
		l.orient = "index"
		for i, m := range members {
			if n, err := strconv.Atoi(m.key); err == nil && n != i {
				return fmt.Sprintf(`each key is read as a row, and keys such as %q are left out: set Options.Orient to "index" if that is right, or store them in the rows`, m.key)
			}
		}
	case l.lines:
	case columns && l.field != "":
		l.orient = "columns"
	case len(lists) == 1 && len(others) == 0 && (alone || wrapped), wrapped && alone && !columns:
		l.orient, l.field = "records", strings.TrimPrefix(l.field+"."+lists[0], ".")
		if len(others) > 0 {
			return fmt.Sprintf(`the rows are read from %q, without %q: set Options.Field to %[1]q if that is right, or Options.Orient to "row" for one row`, l.field, others[:min(len(others), 10)])
		}
	case len(lists) > 0 && (alone || wrapped):
		return fmt.Sprintf(oneRow, fmt.Sprintf("set Options.Field to the key that has the rows, one of %q", lists[:min(len(lists), 10)]))
	case alone && columns, objects && len(members) > 1 && (alone || aligned && len(members)*members[0].entries > manyColumns):
		return fmt.Sprintf(oneRow, `set Options.Orient to "columns" if its keys are columns, or to "index" if they are rows`)
	case alone && (numbered || len(members) > manyColumns || slices.ContainsFunc(members, func(m outline) bool { return m.entries > 0 })):
		return fmt.Sprintf(oneRow, `set Options.Field to the path of the rows, as in "result.rows", or Options.Orient to "index" if each key is a row`)
	}
	return ""
}
