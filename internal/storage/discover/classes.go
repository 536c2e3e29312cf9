package discover

import (
	"cmp"
	"context"
	"maps"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/text/unicode/norm"

	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/files/splitname"
	"github.com/shardfeed/shardfeed/internal/rows/correction"
	"github.com/shardfeed/shardfeed/internal/storage/discover/filelist"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/folder"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// assignClasses sets d.Classes for an ImageFolder-style dataset, with class indices that are consistent across
// splits. It also sets the Root of each sample file to the parent of its class directory. dir is the config's data
// directory.
func (s *search) assignClasses(ctx context.Context, d *Found, splits splitFiles, dir string) {
	if folder.HasMetadata(d.Files) {
		return
	}
	if s.isOneSplit() {
		splits = s.splitsOfAllFiles(d.Files, splits)
	}
	found := s.findClasses(ctx, d, splits, dir)
	classes := s.orderClasses(found.selected, found.train, found.nonTrain)
	isCorrected := s.noteClassCorrections(d, &found, classes, len(splits))
	if s.Split == EveryFile && !isCorrected {
		// Options.Split "*" ignores the splits below the path, so its outermost directories are usually the classes. The
		// reader finds those by itself.
		outermost := slices.Sorted(maps.Keys(outermostDirs(d.Format.RowFiles(d.Files))))
		if len(classes) == 0 || slices.Equal(classes, outermost) {
			return
		}
		if !found.haveSameLabels(classes, outermost) {
			s.Notes.Correct(correction.EveryFileClasses)
		}
	} else if !found.wasTrainingOverlooked {
		found.noteClutterClasses(s.Notes, classes)
	} else if !found.haveSameLabels(classes, slices.Sorted(maps.Keys(found.selected))) {
		s.Notes.Correct(correction.TrainingLabels)
	}
	d.Files, d.Classes = found.files, classes
	s.checkUnlabeled(d, found)
}

// splitsOfAllFiles returns the splits whose directories are no classes, if all of files are read. inferred is their division
// by the usual rules. Options.Split "*" ignores it, except for the directories that a pattern such as {val,test} names.
func (s *search) splitsOfAllFiles(files []source.File, inferred splitFiles) splitFiles {
	if s.Split != EveryFile {
		if len(inferred.concat(inferred.names())) >= len(files) {
			return inferred
		}
		return splitFiles{"train": files}
	}
	named := splitFiles{}
	for _, f := range files {
		dirs := strings.Split(path.Dir(s.relPath(f)), "/")
		i := slices.IndexFunc(dirs[:len(dirs)-1], func(dir string) bool { return strings.Contains(s.pattern, dir) && splitOfDir(dir) != "" })
		if i < 0 {
			return splitFiles{EveryFile: files}
		}
		named[dirs[i]] = append(named[dirs[i]], f)
	}
	return named
}

// orderClasses returns the class names in label order, with one spelling of each. selected is the set of classes in the
// files being read, and train and nonTrain are those of the training split and of the others.
func (s *search) orderClasses(selected, train, nonTrain map[string]bool) []string {
	found := classSets{selected: selected, train: train, nonTrain: nonTrain}
	for _, names := range []map[string]bool{selected, train, nonTrain} {
		delete(names, "")
	}
	if classes := found.orderLikeCounterparts(); classes != nil {
		if slices.ContainsFunc(classes, func(name string) bool { return selected[name] && splitsInName(name) != nil }) {
			s.Notes.Correct(correction.PrefixedClasses)
		}
		return classes
	}
	classes := found.order(found.spellings())
	if !found.haveSameLabels(classes, found.order(nil)) {
		s.Notes.Correct(correction.UnicodeClasses)
	}
	s.warnAboutClassOrder(found, classes)
	return classes
}

// isOneSplit reports whether all listed files are read together, regardless of the keywords in their names.
func (s *search) isOneSplit() bool {
	return s.Split == EveryFile || !s.isDir && (s.Split == "" || s.Split == allSplits)
}

// outermostDirs returns the set of class names that folder.ClassesFromPaths finds for samples.
func outermostDirs(samples []source.File) map[string]bool {
	names, last := map[string]bool{}, ""
	for _, name := range folder.ClassesFromPaths(samples) {
		if name != last && name != "" {
			names[name], last = true, name
		}
	}
	return names
}

// classSets contains the class names of a dataset, as its directories spell them.
type classSets struct {
	files           []source.File // the selected files, each with the parent of its class directory as its Root
	selected        map[string]bool
	train, nonTrain map[string]bool
	// wasTrainingOverlooked indicates that v0.12.0 did not find the training split next to the dataset's path, for example
	// because it is named like trainset or has a broken link.
	wasTrainingOverlooked bool
	hasWrappedSplit       bool            // whether the selected files lie in a directory such as val/images, which is no class
	unlabeled             []source.File   // the selected files without a class, in splits that have classes
	hasUnlabeledDir       bool            // whether some of those are not directly beside class directories
	trainingRoots         map[string]bool // the parents of the training split's class directories
	trainingClutter       []source.File   // the files that the listing of the training split has skipped
}

// findClasses returns the classes of d.Files and of the dataset's other splits, which may lie next to its path.
func (s *search) findClasses(ctx context.Context, d *Found, splits splitFiles, dir string) classSets {
	found := classSets{files: d.Files, selected: map[string]bool{}, train: map[string]bool{}, nonTrain: map[string]bool{}}
	found.trainingRoots = map[string]bool{}
	own := s
	if root := d.Files[0].Root; !s.isDir && s.isOneSplit() && !slices.ContainsFunc(d.Files, func(f source.File) bool { return f.Root != root }) {
		if name := filepath.Base(root); len(splitsInName(name)) > 0 || isCompoundHeldOut(name) {
			own = newSearch(root, d.Files) // treat data/val* as data/val
			if s.Split == EveryFile {
				own.Split = EveryFile
			}
		}
	}
	samples := splitFiles{}
	for split, files := range splits {
		samples[split] = d.Format.RowFiles(files)
	}
	samples, representativeOf := own.pickRepresentatives(samples)
	add := func(isTraining bool, files []source.File, classes map[string]class) {
		into := found.nonTrain
		if isTraining {
			into = found.train
		}
		for _, f := range files {
			into[classes[f.Name].name] = true
			if isTraining {
				found.trainingRoots[classes[f.Name].root] = true
			}
		}
	}
	// The sibling splits of a list are found with the same list, so they need the same rules.
	isList := len(samples) == 1 && s.isOneSplit() && source.IsList(s.path)
	classify := func(in *search, samples splitFiles, dir string) (classes map[string]class, isAmbiguous bool) {
		classes = in.classesByFile(samples, dir, maps.Clone(found.train))
		if isList {
			return in.classesOfList(samples.concat(samples.names()), classes, found.train)
		}
		return classes, false
	}
	classes, isAmbiguous := classify(own, samples, dir)
	ownClasses := classNames(classes)
	var siblings []siblingSplit
	splitDir, hasSeveralDirs := own.splitDir(), false
	if len(splits) > 1 || len(splitDir.trainingNames()) == 0 {
		splitDir, hasSeveralDirs = own.firstHeldOutDir(), true
	}
	if len(splitDir.trainingNames()) > 0 && len(ownClasses) > 0 {
		var failure error
		siblings, failure = splitDir.listSiblingSplits(ctx, d.Format)
		found.wasTrainingOverlooked = len(siblings) > 0 && (hasSeveralDirs || !splitDir.isNamedLikeSplit() || siblings[0].hasBrokenLinks)
		if hasTraining := len(siblings) > 0 && siblings[0].isTraining; !hasTraining && failure == nil {
			var training []siblingSplit
			if training, failure = splitDir.listClassesBeside(ctx, d.Format, ownClasses[0]); training != nil {
				siblings, found.wasTrainingOverlooked = append(training, siblings...), true
			}
		}
		if failure != nil {
			s.doubtLabelsWithoutTraining(d, failure)
		}
	}
	found.trainingClutter = source.Filter(s.clutter, func(f *source.File) bool { return splitname.Has(s.relPath(*f), "train") })
	for _, split := range siblings {
		if split.isTraining {
			found.trainingClutter = slices.Concat(found.trainingClutter, split.clutter)
		}
		sibling := newSearch(split.path, split.samples)
		representatives, _ := sibling.pickRepresentatives(splitFiles{"train": sibling.files})
		siblingClasses, _ := classify(sibling, representatives, "")
		add(split.isTraining, representatives["train"], siblingClasses)
	}
	if len(found.train) > 0 { // the training classes may show which directories are classes
		classes, isAmbiguous = classify(own, samples, dir)
	}
	if isAmbiguous {
		warnAboutListedDatasets(s.Notes, classes)
	}
	if len(siblings) > 0 && !splitDir.isNamedLikeSplit() && !sharesClass(found.train, classes) { // pretrain/ is unrelated to pretest/
		siblings, found.wasTrainingOverlooked = nil, false
		clear(found.train)
		clear(found.nonTrain)
	}
	isTraining := func(split string) bool { // with siblings, this split is called "train" only by default
		return len(siblings) == 0 && (keywords[strings.ToLower(split)] == "train" || split == EveryFile)
	}
	for split, files := range samples {
		if isTraining(split) {
			add(true, files, classes)
		}
	}
	wrapped := map[string]bool{}
	for split, files := range samples {
		if !isTraining(split) {
			if dropWrapperClass(files, classes, found.train) {
				filelist.AddNames(wrapped, files)
			}
			add(false, files, classes)
		}
	}
	unlabeled := findUnlabeled(samples, classes)
	shared := true
	var last string
	var c class
	var ok, isUnlabeled, isBesideClasses bool
	for i := range d.Files {
		if name := representativeOf(d.Files[i].Name); name != last {
			c, ok = classes[name]
			last, found.selected[c.name] = name, true
			isBesideClasses, isUnlabeled = unlabeled[name]
			found.hasUnlabeledDir = found.hasUnlabeledDir || isUnlabeled && !isBesideClasses
			found.hasWrappedSplit = found.hasWrappedSplit || wrapped[name]
		}
		if isUnlabeled {
			found.unlabeled = append(found.unlabeled, d.Files[i])
		}
		if ok && d.Files[i].Root != c.root {
			if shared {
				found.files, shared = slices.Clone(d.Files), false
			}
			found.files[i].Root = c.root
		}
	}
	return found
}

// mediaWords are the names of directories that say only what kind of samples they contain.
var mediaWords = strings.Fields("audio clips img imgs photos videos wav wavs")

// isGenericDir reports whether a directory has a name such as images or data, which says nothing about its samples' class.
func isGenericDir(name string) bool {
	return hasOnlyGenericWords(name) || slices.Contains(mediaWords, strings.ToLower(name))
}

// hasOnlyGenericWords reports whether name has words, and splitname.Topic ignores all of them.
func hasOnlyGenericWords(name string) bool {
	return splitname.Topic(name) == "" && len(splitname.Words(name)) > 0
}

// dropWrapperClass removes the class of a held-out split's samples if they all lie in one directory that the training split
// lacks, and that has a generic name such as images, or the name of its parent. It reports whether it has done so.
func dropWrapperClass(samples []source.File, classes map[string]class, training map[string]bool) bool {
	if len(samples) == 0 || len(training) == 0 {
		return false
	}
	only := classes[samples[0].Name]
	isOther := func(f source.File) bool { return classes[f.Name] != only }
	if !isGenericDir(only.name) && only.name != path.Base(only.root) || hasInAnyForm(training, only.name) || slices.ContainsFunc(samples, isOther) {
		return false
	}
	for _, f := range samples {
		classes[f.Name] = class{root: slashpath.Dir(f.Name)}
	}
	return true
}

// sharesClass reports whether one of the samples in classes has a class in names.
func sharesClass(names map[string]bool, classes map[string]class) bool {
	for _, c := range classes {
		if c.name != "" && hasInAnyForm(names, c.name) {
			return true
		}
	}
	return false
}

// orderLikeCounterparts returns the training classes in label order, with testA in place of trainA, if each selected class
// has such a counterpart of its own. Otherwise it returns nil.
func (c classSets) orderLikeCounterparts() []string {
	if len(c.selected) == 0 {
		return nil
	}
	classes := slices.Sorted(maps.Keys(c.train))
	for _, name := range slices.Sorted(maps.Keys(c.selected)) {
		counterparts := splitname.TrainingNames(name)
		i := slices.IndexFunc(classes, func(class string) bool { return slices.Contains(counterparts, class) })
		if c.train[name] || i < 0 {
			return nil
		}
		classes[i] = name
	}
	return classes
}

// spellings maps the composed form of each class name to the spelling that stands for it. A copy from a Mac may have
// decomposed some of the names. The spelling of the training split wins, so that its order does not depend on the other
// splits. Between two spellings of equal rank, the composed one wins.
func (c classSets) spellings() map[string]string {
	spellings := map[string]string{}
	for _, names := range []map[string]bool{c.nonTrain, c.train} {
		for _, name := range slices.Sorted(maps.Keys(names)) {
			if composed := norm.NFC.String(name); name == composed || !names[composed] {
				spellings[composed] = name
			}
		}
	}
	return spellings
}

// order returns the class names in label order: first the sorted training classes, then the sorted classes that occur
// only in other splits. It replaces each name by its entry in spellings, if there is one. The result is empty, but not
// nil, if the selected files have no class.
func (c classSets) order(spellings map[string]string) []string {
	if len(c.selected) == 0 {
		return []string{}
	}
	respell := func(names map[string]bool) map[string]bool {
		respelled := map[string]bool{}
		for name := range names {
			respelled[cmp.Or(spellings[norm.NFC.String(name)], name)] = true
		}
		return respelled
	}
	selected, train, nonTrain := respell(c.selected), respell(c.train), respell(c.nonTrain)
	maps.DeleteFunc(nonTrain, func(name string, _ bool) bool { return train[name] })
	names := slices.Concat(slices.Sorted(maps.Keys(train)), slices.Sorted(maps.Keys(nonTrain)))
	for len(train) > 0 && len(names) > len(train) && !selected[names[len(names)-1]] {
		names = names[:len(names)-1]
	}
	return names
}

// haveSameLabels reports whether two lists of classes give each selected class the same label.
func (c classSets) haveSameLabels(a, b []string) bool {
	if slices.Equal(a, b) {
		return true
	}
	labelInA, labelInB := folder.Labeler(a), folder.Labeler(b)
	for name := range c.selected {
		if labelInA(name) != labelInB(name) {
			return false
		}
	}
	return true
}

// warnAboutClassOrder warns if classes, the result of found.order, is in an order that users may not expect.
func (s *search) warnAboutClassOrder(found classSets, classes []string) {
	numTraining := slices.IndexFunc(classes, func(name string) bool { return !found.train[name] })
	if numTraining < 0 {
		numTraining = len(classes)
	}
	extra := slices.DeleteFunc(slices.Clone(classes[numTraining:]), func(name string) bool { return !found.selected[name] })
	if numTraining > 0 && len(extra) > 0 {
		s.Notes.Warnf("%s: the training split is missing %d of these classes, such as %q; "+
			"they are numbered after the training classes", s.path, len(extra), extra[:min(5, len(extra))])
	}
	if a, b := findMisorderedPair(classes[:numTraining]); a != "" && strings.Trim(a, digits) == "" {
		s.Notes.Warnf("%s: classes are numbered in alphabetical order, so %s comes before %s; "+
			"for numeric order, pad the names with zeros", s.path, a, b)
	}
}

// pickRepresentatives returns one sample file per directory, which is enough to find the classes because all files in
// a directory share a class. representativeOf maps any file name to the name of its representative. If two splits
// share a directory, each file represents itself.
func (s *search) pickRepresentatives(samples splitFiles) (representatives splitFiles, representativeOf func(name string) string) {
	identity := func(name string) string { return name }
	representatives = splitFiles{}
	names := map[string]string{}
	splits := map[string]string{}
	dirOf := format.MemoizeByDir(identity)
	for split, files := range samples {
		dir := ""
		for i := range files {
			last := dir
			dir = dirOf(files[i].Name)
			if dir == last && i > 0 {
				continue
			}
			if other, ok := splits[dir]; !ok {
				names[dir] = files[i].Name
				splits[dir] = split
				representatives[split] = append(representatives[split], files[i])
			} else if other != split {
				return samples, identity
			}
		}
	}
	return representatives, format.MemoizeByDir(func(dir string) string { return names[dir] })
}

// class holds a sample's class name and the parent (root) of its class directory.
type class struct{ name, root string }

// classOf returns the class of a sample. rest is the end of its path, from its class directory on.
func classOf(sample source.File, rest string) class {
	c := class{root: strings.TrimSuffix(sample.Name[:len(sample.Name)-len(rest)], "/")}
	if name, _, ok := strings.Cut(rest, "/"); ok {
		c.name = name
	}
	return c
}

// classesByFile maps the file name of each sample to its class. dir is the config's data directory. known contains
// the class names found in other splits; when classesByFile resolves the samples split by split, it adds their
// classes to known.
func (s *search) classesByFile(samples splitFiles, dir string, known map[string]bool) map[string]class {
	classes := map[string]class{}
	base := s.classBase()
	for _, split := range samples.names() {
		var relPaths []string
		for _, f := range samples[split] {
			relPaths = append(relPaths, strings.TrimPrefix(base+s.relPath(f), dir))
		}
		var trimmed []string
		if split == EveryFile {
			trimmed = trimCommonDirs(relPaths, known)
		} else {
			trimmed = trimToClassDirs(relPaths, split, len(samples) > 1, known)
		}
		for i, rest := range trimmed {
			f := samples[split][i]
			c := classOf(f, rest)
			if c.name != "" {
				known[c.name] = true
			}
			classes[f.Name] = c
		}
	}
	return classes
}

// classBase returns the directories between a pattern's fixed prefix and s.base, which all of its matches have in common.
// They may include the only class, so it omits those that are splits.
func (s *search) classBase() (base string) {
	prefix := strings.TrimPrefix(strings.TrimSuffix(cleanPath(strings.TrimSuffix(s.path, s.pattern)), "/")+"/", "./")
	shared, isBelow := strings.CutPrefix(s.base, prefix)
	if s.pattern == "" || s.pattern[0] == '{' || !isBelow {
		return ""
	}
	for dir := range strings.SplitAfterSeq(shared, "/") {
		if base += dir; splitOfDir(strings.TrimSuffix(dir, "/")) != "" {
			base = ""
		}
	}
	return base
}

// trimToClassDirs shortens the sample paths of a split so that each starts at its class directory. It removes the
// split's directory and any parent directories shared by all classes. known is the set of class names found so far.
// hasSiblings indicates that there are other splits, so that a name such as testset denotes one.
func trimToClassDirs(relPaths []string, split string, hasSiblings bool, known map[string]bool) []string {
	trimmed := make([]string, len(relPaths))
	parents := map[string]bool{}
	hasSubdirs := false
	for i, rel := range relPaths {
		at := 0
		for {
			name, rest, ok := strings.Cut(rel[at:], "/")
			if !ok {
				return trimCommonDirs(relPaths, known) // the split has no directory
			} else if name == split || slices.Contains(splitsInName(name), keywords[split]) || hasSiblings && isSplitDir(name, split) {
				trimmed[i] = rest
				parents[rel[:at]] = true
				hasSubdirs = hasSubdirs || strings.Contains(rest, "/")
				break
			}
			at += len(name) + 1
		}
	}
	if len(relPaths) == 0 || hasSubdirs {
		return trimCommonDirs(trimmed, known)
	}
	parentIsClass := len(parents) > 1 || hasInAnyForm(known, path.Base(path.Dir(path.Dir(relPaths[0]))))
	if parentIsClass || topicsDiffer(relPaths) {
		return trimCommonDirs(relPaths, known) // cat/train and dog/train, or toy_train and steam_train
	}
	return trimCommonDirs(trimmed, known)
}

// topicsDiffer reports whether the directory names in relPaths differ by more than numbers, split keywords and
// generic words such as "data".
func topicsDiffer(relPaths []string) bool {
	first := splitname.Topic(path.Dir(relPaths[0]))
	return slices.ContainsFunc(relPaths, func(rel string) bool { return splitname.Topic(path.Dir(rel)) != first })
}

// trimCommonDirs removes the leading directories shared by all of relPaths, stopping at a known class name. It
// returns relPaths unchanged if trimming would leave a file without a class directory.
func trimCommonDirs(relPaths []string, known map[string]bool) []string {
	common, at := slashpath.CommonDir(relPaths), 0
	for name := range strings.SplitSeq(common, "/") {
		if name == "" || hasInAnyForm(known, name) {
			break
		}
		at += len(name) + 1
	}
	trimmed := make([]string, len(relPaths))
	for i, rel := range relPaths {
		trimmed[i] = rel[at:]
		if !strings.Contains(trimmed[i], "/") {
			return relPaths
		}
	}
	return trimmed
}

// hasInAnyForm reports whether classes contains name, in composed or decomposed Unicode form.
func hasInAnyForm(classes map[string]bool, name string) bool {
	return classes[name] || classes[norm.NFC.String(name)] || classes[norm.NFD.String(name)]
}
