package webdataset

import (
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/note"
)

// dottedKeyDetector detects file names such as "no.3 east.png", in which the first dot was meant to be part of the
// sample key, but WebDataset treats it as the start of the extension. It ignores deliberate double extensions, as in
// "7.left.png".
type dottedKeyDetector struct {
	samples    int
	counts     map[string]int // the number of samples that have each column
	firstFiles []dottedFile   // the first file of each column whose name contains a dot
	// hasPlainPartner holds the columns that share a sample with a column without a dot, as seg.png does with jpg.
	hasPlainPartner map[string]bool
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
	hasPlain := false
	for column := range columns {
		d.counts[column]++
		hasPlain = hasPlain || len(d.firstFiles) > 0 && !hasDot(column)
	}
	if hasPlain {
		maps.Copy(d.hasPlainPartner, columns)
	}
	var sample []string
	for i := len(d.firstFiles) - 1; i >= 0 && d.firstFiles[i].sampleColumns == nil; i-- {
		if sample == nil {
			sample = slices.Collect(maps.Keys(columns))
		}
		d.firstFiles[i].sampleColumns = sample
	}
}

// problem describes the first file whose sample key seems to have been cut short by a dot, or "" if
// there is none. primaryColumn maps each group of interchangeable media extensions to the dataset's column for them.
func (d *dottedKeyDetector) problem(primaryColumn map[mediaGroup]string) string {
	for _, f := range d.firstFiles {
		if d.looksAccidental(f, primaryColumn) {
			return f.describe()
		}
	}
	return ""
}

// doubt is like warning, but needs more evidence: the file's column must be rare, and never accompany an ordinary one. It
// returns nil if there is no such file.
func (d *dottedKeyDetector) doubt(primaryColumn map[mediaGroup]string) *note.Doubt {
	for _, f := range d.firstFiles {
		isRare := d.counts[f.column] <= max(1, d.counts[f.lastExt()])
		if isRare && !d.hasPlainPartner[f.column] && d.looksAccidental(f, primaryColumn) {
			return &note.Doubt{
				Cause:  f.describe(),
				Advice: "if the archive is not a WebDataset, unpack it and open the directory; otherwise, " + note.FirstDotAdvice,
			}
		}
	}
	return nil
}

func (d *dottedKeyDetector) looksAccidental(f dottedFile, primaryColumn map[mediaGroup]string) bool {
	if strings.Contains(f.column, " ") && d.counts[f.column] == 1 {
		return true
	}
	onlyDots := !slices.ContainsFunc(f.sampleColumns, func(column string) bool { return !hasDot(column) })
	plainElsewhere := d.counts[f.lastExt()] > 0 || primaryColumn[mediaGroupOf(f.lastExt())] != ""
	unique := d.samples > 1 && !slices.ContainsFunc(f.sampleColumns, func(column string) bool { return d.counts[column] > 1 })
	return onlyDots && (plainElsewhere || unique)
}

func (f dottedFile) lastExt() string { return path.Ext(format.TrimCompression(f.column))[1:] }

func (f dottedFile) describe() string {
	return fmt.Sprintf("file %q is read as column %q of sample %q", f.name, f.column, f.key)
}
