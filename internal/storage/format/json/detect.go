package json

import (
	"bytes"
	"encoding/json"
	"fmt"
	"hash/crc32"
	"slices"
	"strconv"
	"strings"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/base/lazy"
)

// memberSummary summarizes one member of a JSON file's outer object, for layout detection.
type memberSummary struct {
	key            string
	kind           byte   // the first byte of the member's value, such as '{' or '['
	firstEntryKind byte   // the first byte of the first value nested in that array or object
	numEntries     int    // the number of entries in the array or object
	keysChecksum   uint32 // a checksum of the nested object's keys
	hasIndexKeys   bool   // whether the nested keys look like a pandas index
	repeatsKey     bool   // whether one of the nested values equals key
}

// indexKey matches the numbers, dates and tuples that pandas writes for an index.
var indexKey = lazy.Regexp(`^(-?\d+(\.\d+)?$|\d{4}-\d\d-\d\d|\(.*,.*\)$)`)

var numberList = lazy.Regexp(`^\[\s*[-\d]`)

// summarizeMembers consumes the next JSON object, and returns a summary of each member, up to a limit. If it finds
// column names or a table schema written by pandas, it records them in l.
func (s *tokenReader) summarizeMembers(l *fileLayout) (members []memberSummary) {
	for key := range s.entries {
		l.numMembers++
		m := memberSummary{key: key, kind: s.peek(), hasIndexKeys: true}
		if m.kind != '{' && m.kind != '[' || len(members) > maxColumns {
			s.readValue()
		} else if key != "columns" && numberList().Match(s.Text[:min(len(s.Text), 100)]) { // much faster than reading each number
			m.numEntries = bytes.Count(s.readValue(), []byte(",")) + 1
		} else {
			for inner := range s.entries {
				m.numEntries++
				if m.numEntries == 1 {
					m.firstEntryKind = s.peek()
				}
				if m.kind == '{' {
					m.keysChecksum = crc32.Update(m.keysChecksum+1, crc32.IEEETable, []byte(inner))
				}
				m.hasIndexKeys = m.hasIndexKeys && (m.numEntries > 100 || indexKey().MatchString(inner))
				text := s.readValue()
				m.repeatsKey = m.repeatsKey || string(bytes.Trim(text, `"`)) == key
				switch {
				case key == "columns" && m.kind == '[' && m.numEntries <= maxColumns+1:
					name := string(text)
					_ = json.Unmarshal(text, &name) // a non-string value keeps its JSON text
					l.columnNames = append(l.columnNames, name)
				case key == "schema" && inner == "fields":
					l.hasSchema = bytes.HasPrefix(text, []byte("["))
				case key == "schema" && inner == "primaryKey":
					_ = json.Unmarshal(text, &l.primaryKey) // pandas writes a list
				}
			}
		}
		if len(members) <= maxColumns {
			members = append(members, m)
		}
	}
	return members
}

// rowKeys lists the keys that typically contain a file's rows, and metadataKeys those that typically contain
// metadata.
var (
	rowKeys      = strings.Fields("data rows records items results examples samples instances entries")
	metadataKeys = strings.Fields("version meta metadata info count total status description license next previous page")
)

// objectShape summarizes the structure of a JSON file that consists of a single object, for layout detection.
type objectShape struct {
	members   []memberSummary
	data      memberSummary // the member "data", in which pandas stores the rows
	listKeys  []string      // the keys whose values are arrays of objects, and so could hold the rows
	otherKeys []string      // the remaining keys, except those in metadataKeys

	allObjects   bool // whether all members are objects
	isAligned    bool // whether all members have the same number of entries, with the same keys
	hasIndexKeys bool // whether all keys look like a pandas index
	isColumnar   bool // whether all members are arrays of equal length
	isRowWrapper bool // whether there is exactly one array of objects, and its key is in rowKeys
}

func newObjectShape(members []memberSummary) *objectShape {
	s := &objectShape{members: members}
	for _, m := range members {
		isEmptyRowList := m.kind == '[' && m.numEntries == 0 && slices.Contains(rowKeys, m.key)
		isObjectList := m.kind == '[' && m.firstEntryKind == '{'
		if isObjectList || isEmptyRowList {
			s.listKeys = append(s.listKeys, m.key)
		} else if !slices.Contains(metadataKeys, m.key) {
			s.otherKeys = append(s.otherKeys, m.key)
		}
		if m.key == "data" {
			s.data = m
		}
	}
	s.allObjects = s.allMembers(func(m memberSummary) bool { return m.kind == '{' })
	s.isAligned = s.allMembers(func(m memberSummary) bool {
		return m.numEntries == members[0].numEntries && m.keysChecksum == members[0].keysChecksum
	})
	s.hasIndexKeys = s.allMembers(func(m memberSummary) bool { return indexKey().MatchString(m.key) })
	s.isColumnar = s.isAligned && s.allMembers(func(m memberSummary) bool { return m.kind == '[' })
	s.isRowWrapper = len(s.listKeys) == 1 && slices.Contains(rowKeys, s.listKeys[0])
	return s
}

// allMembers reports whether the object is non-empty and all of its members satisfy test.
func (s *objectShape) allMembers(test func(memberSummary) bool) bool {
	return len(s.members) > 0 && !slices.ContainsFunc(s.members, func(m memberSummary) bool { return !test(m) })
}

// detect determines the layout of a file that consists of a single JSON object with the given members. If isOnlyFile
// is false, it is more inclined to treat the whole file as one row. It returns a warning if the layout is only
// probable, and an error if no layout can be assumed without losing rows or IDs.
func (l *fileLayout) detect(members []memberSummary, isOnlyFile bool) (warning string, err error) {
	s := newObjectShape(members)
	l.orient = "row"
	switch {
	case l.hasSchema && s.data.kind == '[' && len(members) == 2:
		l.orient = "table"
	case l.columnNames != nil && s.isPandasSplit():
		l.orient = "split"
	case s.isPandasColumns(isOnlyFile):
		l.orient = "columns"
		if s.hasIndexKeys {
			return `the outer JSON keys are read as columns, as in pandas; ` +
				`set Options.Orient to "columns" to confirm, or to "index" to read them as rows`, nil
		}
	case s.allObjects && s.hasIndexKeys:
		l.orient = "index"
		return s.checkIntegerKeys(l.numMembers, isOnlyFile)
	case l.isJSONLines:
	case s.isColumnar && l.field != "":
		l.orient = "columns"
	case s.hasOneListOfRows(isOnlyFile):
		l.orient = "records"
		l.field = strings.TrimPrefix(l.field+"."+s.listKeys[0], ".")
		if len(s.otherKeys) > 0 {
			return fmt.Sprintf(`reading rows from key %q and ignoring keys %q; `+
				`set Options.Field to %[1]q to confirm, or Options.Orient to "row" to read the file as one row`,
				l.field, s.otherKeys[:min(len(s.otherKeys), 10)]), nil
		}
	default:
		return s.checkOneRow(isOnlyFile)
	}
	return "", nil
}

// isPandasSplit reports whether the object has pandas' "split" layout, as in {"columns": ["a"], "index": [0], "data":
// [[1]]}.
func (s *objectShape) isPandasSplit() bool {
	listsInData := s.data.kind == '[' && (s.data.firstEntryKind == '[' || s.data.numEntries == 0)
	return listsInData && s.allMembers(func(m memberSummary) bool { return m.key == "columns" || m.key == "index" || m.key == "data" })
}

// isPandasColumns reports whether the object has pandas' "columns" layout, as in {"a": {"0": 1, "1": 2}, "b": {"0":
// 3, "1": 4}}.
func (s *objectShape) isPandasColumns(isOnlyFile bool) bool {
	if !s.allObjects || !s.isAligned || len(s.members) > maxColumns {
		return false
	}
	first := s.members[0]
	return first.hasIndexKeys && (first.numEntries > 0 || isOnlyFile)
}

// hasOneListOfRows reports whether the object wraps a single array of rows, as in {"version": 2, "data": [{"a": 1},
// {"a": 2}]}. The test is stricter if the dataset has several files.
func (s *objectShape) hasOneListOfRows(isOnlyFile bool) bool {
	if len(s.listKeys) == 1 && len(s.otherKeys) == 0 {
		return isOnlyFile || s.isRowWrapper
	}
	return s.isRowWrapper && isOnlyFile && !s.isColumnar
}

// maxIndexSparsity is the largest ratio between the range of an integer index and the number of rows at which the index
// is taken for the row numbers of a filtered or shuffled DataFrame.
const maxIndexSparsity = 10

// checkIntegerKeys examines the integer keys that are discarded when the object's numRows members are read as rows. It
// returns an error if they are IDs that the rows lack, and a warning if they may be the row numbers of a larger table.
func (s *objectShape) checkIntegerKeys(numRows int, isOnlyFile bool) (warning string, err error) {
	var example string
	var numbers []int64
	isPadded := false
	for i, m := range s.members {
		n, err := strconv.ParseInt(m.key, 10, 64)
		if err != nil {
			continue
		}
		numbers = append(numbers, n)
		isPadded = isPadded || len(m.key) > 1 && m.key[0] == '0'
		if example == "" && n != int64(i) {
			example = m.key
		}
	}
	if example == "" || s.allMembers(func(m memberSummary) bool { return m.repeatsKey }) {
		return "", nil
	}
	span := slices.Max(numbers)
	if !isOnlyFile { // the row numbers may continue those of another file
		span -= slices.Min(numbers)
	}
	const advice = `store the keys inside the rows if you need them, or set Options.Orient to "index" to read the rows without them`
	if isPadded || span > maxIndexSparsity*int64(numRows) {
		return "", fault.Optionf("each entry of the JSON object is a row, and keys such as %q look like IDs, which would be lost; "+advice, example)
	}
	return fmt.Sprintf("each entry of the JSON object is read as a row, and keys such as %q are discarded; "+advice, example), nil
}

// checkOneRow examines an object that would be read as a single row. It returns an error if the object evidently
// contains many rows, and a warning if it may. One of several files is often a single sample, even if it has lists.
func (s *objectShape) checkOneRow(isOnlyFile bool) (warning string, err error) {
	n := len(s.members)
	hasEntries := func(m memberSummary) bool { return m.numEntries > 0 }
	isTableOfObjects := s.allObjects && n > 1 && (isOnlyFile || s.isAligned && n*s.members[0].numEntries > manyColumns)
	isCertain := isOnlyFile
	var advice string
	switch {
	case len(s.listKeys) > 0 && (isOnlyFile || s.isRowWrapper || s.isCOCO()):
		advice = fmt.Sprintf("set Options.Field to the key that contains the rows, one of %q", s.listKeys[:min(len(s.listKeys), 10)])
		isCertain = isOnlyFile || s.isCOCO()
	case isOnlyFile && s.isColumnar, isTableOfObjects:
		advice = `set Options.Orient to "columns" if the object's keys are columns, or to "index" if they are rows`
	case isOnlyFile && (s.hasIndexKeys || n > manyColumns || slices.ContainsFunc(s.members, hasEntries)):
		advice = `set Options.Field to the path of the rows, as in "result.rows", or Options.Orient to "index" if each key is a row`
		isWrapper := s.allMembers(func(m memberSummary) bool { return hasEntries(m) || slices.Contains(metadataKeys, m.key) })
		isCertain = s.hasIndexKeys || n > manyColumns || isWrapper
	default:
		return "", nil
	}
	const message = `the file contains a single JSON object, which %s read as one row; %s; if one row is intended, set Options.Orient to "row"`
	if isCertain {
		return "", fault.Optionf(message, "would be", advice)
	}
	return fmt.Sprintf(message, "is", advice), nil
}

// isCOCO reports whether the object has the annotations of several images, in the layout of the COCO dataset.
func (s *objectShape) isCOCO() bool {
	hasImages := slices.ContainsFunc(s.members, func(m memberSummary) bool { return m.key == "images" && m.numEntries > 1 })
	return hasImages && slices.Contains(s.listKeys, "images") && slices.Contains(s.listKeys, "annotations")
}
