package folder

import (
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// Most archives contain nothing but their samples, so format.Options.Members need not list them. This file defines what
// is read without that list. Indexes and saved states without a list depend on it, so the definition must not change.

// addDefaultMembers adds the media files of archives to d, with their captions or metadata files. It takes their names as
// they are stored, and omits links and names that begin with "." or "__". The classes are below the directory that
// contains all the files.
func (d *folder) addDefaultMembers(archives []*Archive) {
	for _, a := range archives {
		var members []Member
		for i, r := range a.records {
			name := cleanZipPath(strings.ReplaceAll(r.RawName, `\`, "/"))
			isHidden := strings.Contains("/"+name, "/.") || strings.Contains("/"+name, "/__")
			if !r.IsLink && !isHidden && !format.IsAuxiliary(name) {
				members = append(members, Member{name, &a.records[i]})
			}
		}
		for _, m := range sortMembers(members) {
			d.addMember(a, m, 0)
		}
	}
	if _, d.Files = DetectInArchive(d.Files); d.Files == nil {
		return
	}
	stripCommonDir(d.Files)
	if d.Classes != nil || HasMetadata(d.Files) {
		return
	}
	d.Classes = []string{}
	for _, f := range samplesOf(d.Files) {
		if class, _, ok := strings.Cut(f.Below(), "/"); ok && (len(d.Classes) == 0 || class != d.Classes[len(d.Classes)-1]) {
			d.Classes = append(d.Classes, class)
		}
	}
	slices.Sort(d.Classes)
	d.Classes = slices.Compact(d.Classes)
}

// stripCommonDir extends the Root of each of files by the directories that all of their paths below it begin with.
func stripCommonDir(files []source.File) {
	common := files[0].Below()
	for _, f := range files {
		common = slashpath.CommonDir([]string{common, f.Below()})
	}
	for i, f := range files {
		files[i].Root = f.Name[:len(f.Root)+len(common)]
	}
}

func samplesOf(files []source.File) []source.File {
	return format.FilterByName(files, format.MemoizeByExt(format.IsMediaFile))
}

// CompareWithDefault compares the given members and classes of archives with those that are read if both are nil.
// hasSameRows reports whether the rows, their order and their labels are equal, and isSame whether the names are too.
func CompareWithDefault(archives []*Archive, members []format.MemberRange, classes []string) (isSame, hasSameRows bool, err error) {
	given, err := newZipFolder(&format.Set{Options: format.Options{Members: members, Classes: classes}}, archives)
	if err != nil {
		return false, false, err
	}
	byDefault, err := newZipFolder(&format.Set{}, archives)
	if err != nil {
		return false, false, err
	}
	givenRows, givenClasses := given.describeRows()
	defaultRows, defaultClasses := byDefault.describeRows()
	hasSameRows = slices.Equal(givenRows, defaultRows)
	hasSameName := func(a, b source.File) bool { return a.Name == b.Name && a.Root == b.Root }
	if HasMetadata(given.Files) { // the classes, and therefore the roots, have no effect
		hasSameName = func(a, b source.File) bool { return a.Name == b.Name }
	}
	return hasSameRows && slices.Equal(givenClasses, defaultClasses) && slices.EqualFunc(given.Files, byDefault.Files, hasSameName), hasSameRows, nil
}

// A zipRow identifies the contents of a row, or of all rows of a metadata file.
type zipRow struct {
	file, caption zipEntry
	label         int // the class's number plus 1, or 0 if there is none
}

// describeRows returns the rows of d in their order, and its classes by label.
func (d *folder) describeRows() (rows []zipRow, classes []string) {
	for _, f := range format.FilterByName(d.Files, isMetadata) {
		rows = append(rows, zipRow{file: d.zipEntries[f.Name]})
	}
	if rows != nil {
		return rows, nil
	}
	samples := samplesOf(d.Files)
	fileClasses, captions, labels := make([]string, len(samples)), findCaptions(d.Files, samples), map[string]int{}
	if !d.isFlat {
		fileClasses, classes = d.assignClasses(samples)
	}
	if !slices.IsSorted(d.Classes) { // see remapLabels
		classes = d.Classes
	}
	for i, class := range classes {
		labels[class] = i + 1
	}
	for _, i := range imageFolderOrder(samples, fileClasses) {
		row := zipRow{file: d.zipEntries[samples[i].Name], label: labels[fileClasses[i]]}
		if caption := captions[samples[i].Name]; caption != nil {
			row.caption = d.zipEntries[caption.Name]
		}
		rows = append(rows, row)
	}
	return rows, classes
}
