package discover

import (
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/rows/correction"
	"github.com/shardfeed/shardfeed/internal/storage/discover/filelist"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/folder"
	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// This file detects directories whose rows or labels differ from those that earlier releases read, and reports a
// correction for them (see package correction). Otherwise a checkpoint from such a release would resume at the wrong rows.

// noteSkippedClutter records a correction if v0.12.0 read some of the clutter that the listing has skipped, along with
// the selected files of config c.
func (s *search) noteSkippedClutter(c config, f *format.Format, selected []source.File) {
	if len(s.clutter) == 0 || f.HasManifest || s.common.Manifests.ByDir[s.files[0].Root] != nil {
		return
	}
	exts := extsOf(selected)
	hasMetadata := f.Folder && folder.HasMetadata(selected)
	readsAnyExt := s.Format.Format != "" && !s.isDir
	wasRead := func(file source.File) bool {
		name, rel := path.Base(file.Name), s.relPath(file)
		switch {
		case wasAlwaysSkipped(file):
			return false
		case hasMetadata:
			return strings.HasPrefix(name, "metadata.") && exts[format.Ext(name)] && s.maySelect(rel, []config{c})
		case f.Folder:
			return f.HasRows(name) && format.IsMediaFile(name) && s.maySelect(rel, []config{c})
		}
		return (readsAnyExt || exts[format.Ext(name)]) && s.maySelect(rel, []config{c})
	}
	if i := slices.IndexFunc(s.clutter, wasRead); i >= 0 {
		s.Notes.Correct(correction.ClutterFiles.With(s.clutter[i].Name))
	}
}

// wasAlwaysSkipped reports whether v0.12.0 skipped a piece of clutter too.
func wasAlwaysSkipped(file source.File) bool {
	name := path.Base(file.Name)
	return file.Hidden || file.Size == 0 || format.IsAuxiliary(name) || name == "Thumbs.db" || name == "desktop.ini"
}

// noteClutterClasses records a correction if v0.12.0 gave the selected classes other labels than they have in classes,
// because it took clutter in the training split for a class.
func (c classSets) noteClutterClasses(notes note.Sink, classes []string) {
	before, example := c, ""
	before.train = maps.Clone(c.train)
	for _, file := range c.trainingClutter {
		if wasAlwaysSkipped(file) || !format.IsMediaFile(file.Name) {
			continue
		}
		for root := range c.trainingRoots {
			below, isBelow := strings.CutPrefix(file.Name, strings.TrimPrefix(root+"/", "./"))
			if class, _, ok := strings.Cut(below, "/"); isBelow && ok && !before.train[class] {
				before.train[class], example = true, file.Name
			}
		}
	}
	if example != "" && !c.haveSameLabels(classes, before.order(before.spellings())) {
		notes.Correct(correction.ClutterClasses.With(example))
	}
}

// noteClassCorrections records a correction, and returns true, if v0.13.0 found other classes for the files of d. For a
// pattern, it searched below each match. If that gives the same classes, found keeps the listed files, and so its cache key.
func (s *search) noteClassCorrections(d *Found, found *classSets, classes []string, splits int) bool {
	if s.isDir || !s.isOneSplit() {
		if found.hasWrappedSplit {
			s.Notes.Correct(correction.WrappedSplit)
		}
		return found.hasWrappedSplit
	}
	before := folder.ClassesFromPaths(d.Format.RowFiles(d.Files))
	after := make([]string, len(before))
	if len(classes) > 0 {
		after = folder.ClassesFromPaths(d.Format.RowFiles(found.files))
	}
	if slices.Equal(before, after) && (splits == 1 || found.wasTrainingOverlooked || slices.IsSorted(classes)) {
		found.files = d.Files
		return false
	}
	if inner := repeatedClasses(before, after); len(inner) > 1 {
		s.Notes.Warnf("%s: the classes are the outer directories, such as %q, and not their subdirectories, such as %q; "+
			"to get those, open each outer directory by itself, and concatenate the datasets", s.path, classes[0], inner[0])
	}
	s.Notes.Correct(correction.PatternClasses)
	return true
}

// repeatedClasses returns the sorted names in inner whose samples have several classes in outer.
func repeatedClasses(inner, outer []string) []string {
	outerOf, repeated := map[string]string{}, map[string]bool{}
	for i, name := range inner {
		if other, seen := outerOf[name]; seen && other != outer[i] && name != "" {
			repeated[name] = true
		}
		outerOf[name] = outer[i]
	}
	return slices.Sorted(maps.Keys(repeated))
}

// noteOtherSelection records a correction if Options.Split selects different rows or labels from after than from before.
func (s *search) noteOtherSelection(before, after splitFiles, data dataListing, reason correction.Correction) {
	if s.Split == "" {
		return // all files are read as before, or the dataset is refused
	}
	was, errBefore := s.selectSplits(before)
	is, errAfter := s.selectSplits(after)
	if errBefore != nil || errAfter != nil {
		return
	}
	// Split directories are no longer classes, or the labels follow a training split that was not recognized.
	hadOtherLabels := data.filePerSample && s.isDir && (s.Split == allSplits || before["train"] == nil)
	isSameRow := func(a, b source.File) bool { return a.Name == b.Name }
	isRowFile := filelist.AddNames(nil, data.rowFiles)
	hasRows := func(f *source.File) bool { return isRowFile[f.Name] }
	if hadOtherLabels || !slices.EqualFunc(source.Filter(was, hasRows), source.Filter(is, hasRows), isSameRow) {
		s.Notes.Correct(reason)
	}
}
