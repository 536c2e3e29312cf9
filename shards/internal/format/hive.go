package format

import (
	"context"
	"net/url"
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/shards/internal/ipcfile"
	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// Spark, pandas and others write a directory for each value of a column, such as
// year=2026/label=cat/0.parquet. These columns are not in the files.

// pair is a column and its value in the name of a directory.
type pair struct{ column, value string }

// null is what Hive writes for a null.
const null = "__HIVE_DEFAULT_PARTITION__"

// pairs returns the columns in the directories of a file: those below the directory that the
// user has named, and those just above. So year=2026 gives the same alone as with others.
func pairs(f source.File) (all []pair) {
	dirs := strings.Split(path.Dir(f.FirstName()), "/")
	first := len(dirs) - strings.Count(f.Below(), "/")
	for first > 0 && isPair(dirs[first-1]) {
		first--
	}
	for _, dir := range dirs[first:] {
		if !isPair(dir) {
			continue
		}
		column, value, _ := strings.Cut(dir, "=")
		if text, err := url.PathUnescape(value); err == nil {
			value = text
		}
		all = append(all, pair{column, value})
	}
	return all
}

// isPair reports whether a directory has the name of a column and its value. A URL may have
// others after a question mark.
func isPair(dir string) bool {
	column, _, ok := strings.Cut(dir, "=")
	return ok && column != "" && !strings.Contains(column, "?")
}

func (s *Set) hiveTexts() map[string]bool {
	if s.Shared != nil {
		return s.Shared.HiveTexts
	}
	return HiveTexts(s.Files)
}

// HiveTexts says which columns in directories are text. They are numbers if all their values are.
func HiveTexts(files []source.File) map[string]bool {
	texts := map[string]bool{}
	for _, f := range files {
		for _, p := range pairs(f) {
			_, err := strconv.ParseInt(p.value, 10, 64)
			texts[p.column] = texts[p.column] || err != nil && p.value != null
		}
	}
	return texts
}

// addPartitions adds the columns in directories to the parts of each file.
func (s *Set) addPartitions(parts [][]Part) {
	texts := s.hiveTexts()
	for i, f := range s.Files {
		var same []Column
		for _, p := range pairs(f) {
			number, _ := strconv.ParseInt(p.value, 10, 64)
			switch {
			case p.value == null:
				same = append(same, Nulls(p.column, 1))
			case texts[p.column]:
				same = append(same, Column{Column: batch.Ragged(p.column, [][]uint8{[]byte(p.value)}), Kind: ipcfile.Text})
			default:
				same = append(same, Column{Column: batch.Values(p.column, []int64{number}), Kind: ipcfile.Number})
			}
		}
		for k := range parts[i] {
			if len(same) > 0 {
				parts[i][k] = parts[i][k].with(same)
			}
		}
	}
}

// with returns the part with other columns, which have the same value in each row. Those that
// the part has itself stay as they are.
func (p Part) with(same []Column) Part {
	read, typed := p.Read, p.Typed
	add := func(columns []Column, rows int) []Column {
		columns = slices.Clip(columns)
		for _, c := range same {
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
		p.Typed = func(columns []Column) Part { return typed(columns).with(same) }
	}
	return p
}

// repeat returns a column with n times the first row.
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
