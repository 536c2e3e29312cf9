package format

import (
	"context"
	"fmt"
	"net/url"
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/rows/correction"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// This file implements Hive partitioning. Spark, pandas and other tools write one directory per value of a partition
// column, as in year=2026/label=cat/0.parquet. Partition columns are not stored in the files.

// partition is a Hive partition: a column name and value, parsed from a directory name such as year=2026.
type partition struct {
	column, value string
	mayBeNull     bool // whether the value is spelled as ambiguousNull
}

// hiveNull represents a null value in the name of a partition directory.
const hiveNull = "__HIVE_DEFAULT_PARTITION__"

// ambiguousNull is how DuckDB 1.4 and earlier spell a null partition, whereas other writers mean the text. It is an error
// among numbers, which it would turn into text. Among other text, it is read as written, with a warning.
const ambiguousNull = "NULL"

// nullAdvice says how to rename a partition whose value is ambiguousNull.
func (p partition) nullAdvice() string {
	return fmt.Sprintf("DuckDB 1.4 and earlier write nulls that way; rename the directory to %s=%s for nulls, "+
		"or to %[1]s=%%4EULL for the text", p.column, hiveNull)
}

// parse returns a column of the type typ, whose only row is the partition's value. file is used in errors.
func (p partition) parse(typ, file string) Column {
	if p.value == hiveNull {
		return Nulls(p.column, 1)
	}
	c, err := Column{Kind: ipcfile.Number}, error(nil)
	switch typ {
	case "string":
		c.Column, c.Kind = batch.Ragged(p.column, [][]uint8{[]byte(p.value)}), ipcfile.Text
		if p.mayBeNull {
			c.Note = fmt.Sprintf(`the partition directory %s=NULL is read as the text "NULL", but %s`, p.column, p.nullAdvice())
		}
	case "bool":
		var isTrue bool
		isTrue, err = strconv.ParseBool(p.value)
		c.Column, c.Kind = batch.Values(p.column, []uint8{0}), ipcfile.Bool
		if isTrue {
			c.Data[0] = 1
		}
	case "float64":
		var number float64
		number, err = strconv.ParseFloat(p.value, 64)
		c.Column = batch.Values(p.column, []float64{number})
	default:
		var number int64
		number, err = strconv.ParseInt(p.value, 10, 64)
		c.Column = batch.Values(p.column, []int64{number})
	}
	if err == nil {
		return c
	}
	advice := "rename the directory, or list only the other columns in Options.Columns"
	if p.mayBeNull {
		advice = p.nullAdvice()
	}
	return UnreadableColumn(p.column, 1, fault.Optionf("%s: the partition directory %s=%s does not match the column's type %s; %s",
		file, p.column, p.value, typ, advice))
}

// parsePartitions returns the Hive partitions in the path of f. It includes those below the directory that the user
// specified, and any at the end of that directory's path. Opening year=2026 directly therefore yields the same
// columns as opening its parent.
func parsePartitions(f source.File) (all []partition) {
	dirs := strings.Split(path.Dir(f.FirstName()), "/")
	first := len(dirs) - strings.Count(f.Below(), "/")
	for first > 0 && isPartitionDir(dirs[first-1]) {
		first--
	}
	for _, dir := range dirs[first:] {
		if !isPartitionDir(dir) {
			continue
		}
		column, value, _ := strings.Cut(dir, "=")
		mayBeNull := value == ambiguousNull
		if text, err := url.PathUnescape(value); err == nil {
			value = text
		}
		all = append(all, partition{column, value, mayBeNull})
	}
	return all
}

// isPartitionDir reports whether dir has the form column=value. It rejects URL query parameters, which follow a
// question mark.
func isPartitionDir(dir string) bool {
	column, _, ok := strings.Cut(dir, "=")
	return ok && column != "" && !strings.Contains(column, "?")
}

func (s *Set) textPartitions() map[string]bool {
	if s.Shared != nil {
		return s.Shared.HiveTexts
	}
	return TextPartitions(s.Files)
}

// TextPartitions reports, for each Hive partition column in the paths of files, whether it is a text column. A column
// is numeric only if all its non-null values are integers.
func TextPartitions(files []source.File) map[string]bool {
	texts := map[string]bool{}
	for _, f := range files {
		for _, p := range parsePartitions(f) {
			_, err := strconv.ParseInt(p.value, 10, 64)
			texts[p.column] = texts[p.column] || err != nil && p.value != hiveNull
		}
	}
	return texts
}

// addPartitions adds the Hive partition columns to all parts, where parts[i] holds the parts of s.Files[i].
func (s *Set) addPartitions(parts [][]Part) {
	texts := s.textPartitions()
	for i, f := range s.Files {
		var constants []Column
		for _, p := range parsePartitions(f) {
			typ := s.PartitionTypes[p.column]
			isHashed := s.Hashes[p.column] > 0 && !p.mayBeNull // a value such as 007 is hashed as it is written
			if isHashed || typ == "" && texts[p.column] {
				typ = "string"
			}
			constants = append(constants, p.parse(typ, f.Name))
		}
		for k := range parts[i] {
			if len(constants) > 0 {
				parts[i][k] = parts[i][k].withConstants(constants)
			}
		}
	}
}

// HasPartition reports whether an element of f's path gives the column a value, as year=2024 does.
func HasPartition(f source.File, column string) bool {
	return strings.Contains("/"+f.Name, "/"+column+"=")
}

// notePartitionTypes records a correction if Options.PartitionTypes changes a column of p, a part without partition columns.
func (s *Set) notePartitionTypes(notes note.Sink, p Part) {
	for column, typ := range s.PartitionTypes {
		isInFile := slices.ContainsFunc(p.Columns, func(c Column) bool { return c.Name == column })
		if typ != "int64" && s.Hashes[column] == 0 && !isInFile {
			notes.Correct(correction.PartitionTypes)
		}
	}
}

// withConstants returns a copy of p with additional columns that have the same value in every row. Each column in
// constants holds one row, and is ignored if p already has a column with that name.
func (p Part) withConstants(constants []Column) Part {
	read, typed := p.Read, p.Typed
	add := func(columns []Column, rows int) []Column {
		columns = slices.Clip(columns)
		for _, c := range constants {
			if !slices.ContainsFunc(columns, func(other Column) bool { return other.Name == c.Name }) {
				columns = append(columns, c.repeat(rows))
			}
		}
		return columns
	}
	if p.Columns != nil {
		p.Columns = add(p.Columns, 0)
	}
	p.Read = func(ctx context.Context, notes note.Sink, write func([]Column) error) error {
		return read(ctx, notes, func(columns []Column) error { return write(add(columns, columns[0].Rows)) })
	}
	if typed != nil {
		p.Typed = func(columns []Column) Part { return typed(columns).withConstants(constants) }
	}
	return p
}

// repeat returns a column that contains n copies of c's only row.
func (c Column) repeat(n int) Column {
	if c.Kind == "" {
		nulls := Nulls(c.Name, n)
		nulls.Fault = c.Fault
		return nulls
	}
	size := len(c.Data)
	c.Rows, c.Data = n, slices.Repeat(c.Data, n)
	if c.Ragged() {
		c.Offsets = make([]int32, n+1)
		for i := range c.Offsets {
			c.Offsets[i] = int32(i * size)
		}
	}
	return c
}
