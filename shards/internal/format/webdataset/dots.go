package webdataset

import (
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/shards/internal/format"
)

// dottedKeyDetector detects file names such as "no.3 east.png", in which the first dot was meant to be part of the
// sample key, but WebDataset treats it as the start of the extension. It ignores deliberate double extensions, as in
// "7.left.png".
type dottedKeyDetector struct {
	samples    int
	counts     map[string]int // the number of samples that have each column
	firstFiles []dottedFile   // the first file of each column whose name contains a dot
}

type dottedFile struct {
	name, key, column string
	sampleColumns     []string // all columns of the file's sample
}

// hasDot reports whether a column name contains a dot, as "left.png" does, ignoring any compression suffix.
func hasDot(column string) bool { return strings.Contains(format.TrimCompression(column), ".") }

// addFile records m if its column name contains a dot. It must be called with the first file of each column.
func (d *dottedKeyDetector) addFile(m tarMember) {
	if hasDot(m.column) {
		d.firstFiles = append(d.firstFiles, dottedFile{name: m.name, key: m.key, column: m.column})
	}
}

// endSample records which columns the current sample has. It must be called after all of the sample's files have been
// read.
func (d *dottedKeyDetector) endSample(columns map[string]bool) {
	d.samples++
	for column := range columns {
		d.counts[column]++
	}
	var sample []string
	for i := len(d.firstFiles) - 1; i >= 0 && d.firstFiles[i].sampleColumns == nil; i-- {
		if sample == nil {
			sample = slices.Collect(maps.Keys(columns))
		}
		d.firstFiles[i].sampleColumns = sample
	}
}

// warning returns a warning about the first file whose sample key seems to have been cut short by a dot, or "" if
// there is none. primaryColumn maps each group of interchangeable media extensions to the dataset's column for them.
func (d *dottedKeyDetector) warning(primaryColumn map[mediaGroup]string) string {
	for _, f := range d.firstFiles {
		ending := path.Ext(format.TrimCompression(f.column))[1:]
		onlyDots := !slices.ContainsFunc(f.sampleColumns, func(column string) bool { return !hasDot(column) })
		plainElsewhere := d.counts[ending] > 0 || primaryColumn[mediaGroupOf(ending)] != ""
		unique := d.samples > 1 && !slices.ContainsFunc(f.sampleColumns, func(column string) bool { return d.counts[column] > 1 })
		spaced := strings.Contains(f.column, " ") && d.counts[f.column] == 1
		looksAccidental := onlyDots && (plainElsewhere || unique)
		if spaced || looksAccidental {
			return fmt.Sprintf("file %q is read as column %q of sample %q: %s", f.name, f.column, f.key, firstDotAdvice)
		}
	}
	return ""
}
