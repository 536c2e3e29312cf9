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
	"github.com/shardfeed/shardfeed/shards/internal/ipcfile"
	"github.com/shardfeed/shardfeed/shards/internal/source"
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

// ambiguousNull is how DuckDB 1.4 and earlier spell a null partition. It is read as text, with a warning, because
// other writers mean the text.
const ambiguousNull = "NULL"

// note returns the Column.Note for the partition's column, or "" if its value is certain.
func (p partition) note() string {
	if !p.mayBeNull {
		return ""
	}
	cause := fmt.Sprintf(`the partition directory %s=NULL is read as the text "NULL", but DuckDB 1.4 and earlier write nulls that way`, p.column)
	advice := fmt.Sprintf("rename the directory to %s=%s for nulls, or to %[1]s=%%4EULL for the text", p.column, hiveNull)
	return MisreadNote(p.column, cause, advice)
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
			number, _ := strconv.ParseInt(p.value, 10, 64)
			switch {
			case p.value == hiveNull:
				constants = append(constants, Nulls(p.column, 1))
			case texts[p.column] || s.Hashes[p.column] > 0: // a value such as 007 is hashed as it is written
				constants = append(constants, Column{Column: batch.Ragged(p.column, [][]uint8{[]byte(p.value)}), Kind: ipcfile.Text, Note: p.note()})
			default:
				constants = append(constants, Column{Column: batch.Values(p.column, []int64{number}), Kind: ipcfile.Number})
			}
		}
		for k := range parts[i] {
			if len(constants) > 0 {
				parts[i][k] = parts[i][k].withConstants(constants)
			}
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
	p.Read = func(ctx context.Context, write func([]Column) error) error {
		return read(ctx, func(columns []Column) error { return write(add(columns, columns[0].Rows)) })
	}
	if typed != nil {
		p.Typed = func(columns []Column) Part { return typed(columns).withConstants(constants) }
	}
	return p
}

// repeat returns a column that contains n copies of c's only row.
func (c Column) repeat(n int) Column {
	if c.Kind == "" {
		return Nulls(c.Name, n)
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
