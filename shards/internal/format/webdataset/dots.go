package webdataset

import (
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/shards/internal/format"
)

// dottedKeys finds files such as "no.3 east.png", whose dot was meant as a part of the key. Files such as
// 7.left.png have a second dot on purpose.
type dottedKeys struct {
	samples int
	counts  map[string]int // the samples that have each column
	firsts  []dottedFile   // the first file of each column with a dot
}

type dottedFile struct {
	name, key, column string
	sample            []string // its columns
}

// hasDot reports whether a column is more than an extension, with or without compression.
func hasDot(column string) bool { return strings.Contains(format.Uncompressed(column), ".") }

// addFile is called with the first file of each column.
func (d *dottedKeys) addFile(m tarMember) {
	if hasDot(m.column) {
		d.firsts = append(d.firsts, dottedFile{name: m.name, key: m.key, column: m.column})
	}
}

// endSample is called with the columns of each sample, after its files.
func (d *dottedKeys) endSample(columns map[string]bool) {
	d.samples++
	for column := range columns {
		d.counts[column]++
	}
	var sample []string
	for i := len(d.firsts) - 1; i >= 0 && d.firsts[i].sample == nil; i-- {
		if sample == nil {
			sample = slices.Collect(maps.Keys(columns))
		}
		d.firsts[i].sample = sample
	}
}

// warning returns the warning about the first file whose key ends too early, or "". usual is tarColumns.usual.
func (d *dottedKeys) warning(usual map[role]string) string {
	for _, f := range d.firsts {
		ending := path.Ext(format.Uncompressed(f.column))[1:]
		onlyDots := !slices.ContainsFunc(f.sample, func(column string) bool { return !hasDot(column) })
		plainElsewhere := d.counts[ending] > 0 || usual[roleOf(ending)] != ""
		unique := d.samples > 1 && !slices.ContainsFunc(f.sample, func(column string) bool { return d.counts[column] > 1 })
		spaced := strings.Contains(f.column, " ") && d.counts[f.column] == 1
		if spaced || onlyDots && (plainElsewhere || unique) {
			return fmt.Sprintf("file %q is read as column %q of sample %q: %s", f.name, f.column, f.key, firstDot)
		}
	}
	return ""
}
