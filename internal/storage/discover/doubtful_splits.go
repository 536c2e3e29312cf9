package discover

// This file handles split keywords that may be ordinary words, as in the class bullet_train, or left over from an
// earlier division of the data, as in train/COCO_val2014_1.png.

import (
	"cmp"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/encoding/stabletext"
	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/files/splitname"
	"github.com/shardfeed/shardfeed/internal/storage/discover/filelist"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/folder"
	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// keywordPlace is the kind of name in which a splitRule finds its keywords.
type keywordPlace int

const (
	inSplitNames    keywordPlace = iota // train/, seg_train/ next to seg_test/, or train.csv
	inDataFileNames                     // coco_train.parquet
	inSampleNames                       // COCO_train2014_1.png
	inClassNames                        // bullet_train/ next to test_tube/
)

// findKeywordPlace returns the kind of name by which r assigns relPaths to splits.
func (r splitRule) findKeywordPlace(relPaths []string, filePerSample bool) keywordPlace {
	place, splitOfTopic, lastElement := inSplitNames, map[string]string{}, ""
	for _, rel := range relPaths {
		splits, element := r(rel)
		if len(splits) == 0 || element == lastElement {
			continue
		}
		lastElement = element
		switch isFile := element == path.Base(rel); {
		case isFile && filePerSample:
			return inSampleNames
		case isFile:
			if stem, _, _ := strings.Cut(element, "."); keywords[strings.ToLower(stem)] == "" && !shardName().MatchString(stabletext.Mask(element)) {
				return inDataFileNames
			}
		case !filePerSample || element != path.Base(path.Dir(rel)):
			return inSplitNames
		default: // the keyword is in the name of a sample's own directory
			name := splitname.Topic(element)
			other, seen := splitOfTopic[name]
			topicHasTwoSplits := seen && other != splits[0]
			if name == "" || topicHasTwoSplits {
				return inSplitNames
			}
			place, splitOfTopic[name] = inClassNames, splits[0]
		}
	}
	return place
}

// enclosingSplitDir returns the name of a directory such as train or val2017 that contains all of relPaths, which are
// relative to dir. It returns "" if there is none. It looks above the dataset's directory only if that is named
// "images", because a parent such as ~/dev says nothing about the data.
func (s *search) enclosingSplitDir(dir string, relPaths []string) string {
	base := strings.TrimSuffix(s.absoluteBase(), "/images")
	for name := range strings.SplitSeq(path.Base(base)+"/"+dir+slashpath.CommonDir(relPaths), "/") {
		if isSplitDirName(name) {
			return name
		}
	}
	return ""
}

// absoluteBase returns the dataset's directory in a form that includes the names of its parents.
func (s *search) absoluteBase() string {
	if abs, err := slashpath.Abs(s.base); err == nil && !source.IsRemote(s.base) {
		return abs
	}
	return path.Clean(s.base)
}

// isSplitDirName reports whether name denotes one split and has no topic, like train or val2017.
func isSplitDirName(name string) bool {
	return len(splitsInName(name)) == 1 && splitname.Topic(name) == "" || splitname.Denoted(name) != ""
}

// mayContainAllSplits reports whether a directory has a name such as training_data, which people also use for a whole
// dataset.
func mayContainAllSplits(name string) bool {
	return strings.Contains(strings.ToLower(name), "data")
}

// dividesOneSplit reports whether g divides the samples in one split's directory by words in the names of the samples
// or their classes. relPaths lists the samples, relative to dir.
func (s *search) dividesOneSplit(g splitGuess, dir string, relPaths []string) bool {
	assigned := len(relPaths) - len(g.unassigned)
	omitsAssignedSamples := func(split string) bool { return g.counts[split] < assigned }
	if !slices.ContainsFunc(g.names, omitsAssignedSamples) {
		return false
	}
	return s.isInOneSplit(dir, relPaths) && g.rule.findKeywordPlace(relPaths, true) != inSplitNames
}

// isInOneSplit reports whether relPaths, which are relative to dir, are all in the directory of one split.
func (s *search) isInOneSplit(dir string, relPaths []string) bool {
	splitDir := s.enclosingSplitDir(dir, relPaths)
	return splitDir != "" && !mayContainAllSplits(splitDir)
}

// isFlat reports whether r finds its keywords only in the names of samples and of the directories directly above them.
func (r splitRule) isFlat(relPaths []string) bool {
	return !slices.ContainsFunc(relPaths, func(rel string) bool {
		splits, element := r(rel)
		return len(splits) > 0 && element != path.Base(rel) && element != path.Base(path.Dir(rel))
	})
}

// hasPair reports whether two names to which r assigns different splits have the same topic, as img_train_1.png and
// img_test_2.png have.
func (r splitRule) hasPair(relPaths []string) bool {
	splitOfTopic := map[string]string{}
	for _, rel := range relPaths {
		if splits, element := r(rel); len(splits) > 0 {
			topic := splitname.Topic(element)
			if other, seen := splitOfTopic[topic]; seen && other != splits[0] {
				return true
			}
			splitOfTopic[topic] = splits[0]
		}
	}
	return false
}

// haveFreeNames reports whether the files are named by titles or random identifiers, so that a few of the names contain a
// split keyword by chance.
func haveFreeNames(relPaths []string) bool {
	const maxTopics = 100
	topics := map[string]bool{}
	for _, rel := range relPaths {
		if topics[splitname.Topic(path.Base(rel))] = true; len(topics) > maxTopics {
			return true
		}
	}
	return false
}

// hasOrdinaryKeywords reports whether the keywords by which g divides the files should be ignored. It returns an error if
// they may denote splits as well as be ordinary words, and Options.Split would omit files because of them.
func (s *search) hasOrdinaryKeywords(g splitGuess, data dataListing) (bool, error) {
	switch {
	case len(g.names) == 0:
		return false, nil
	case s.Split != allSplits && data.filePerSample && s.dividesOneSplit(g, data.dir, data.relPaths):
		return true, nil
	case !s.selectsSplits():
		return !g.isUnambiguous, nil
	case s.isExplicitFileList():
		return false, nil
	case !g.isUnambiguous && !data.filePerSample:
		// final_test.csv and reviews.csv have no training split to select, but news_train.csv and labels.csv have.
		lacksTraining := keywords[s.Split] == "train" && g.counts["train"] == 0
		if isOrdinary := lacksTraining || haveFreeNames(g.unassigned); isOrdinary || !g.mayAllBeTraining() {
			return isOrdinary, nil
		}
	case !g.isUnambiguous && g.rule.isFlat(data.relPaths) && !g.rule.hasPair(data.relPaths):
		// train/ beside test_public/ and masks/ may be a split, but beside many directories, it is a class.
		const minClasses = 3
		if !hasTrainingDir(data.relPaths) || len(dirsOf(g.unassigned)) >= minClasses {
			return true, nil
		}
	}
	return false, s.checkSelection(g, data)
}

// namesNoHeldOutData reports whether the only keywords in g denote training, and no other file is named like held-out data.
func (g splitGuess) namesNoHeldOutData() bool {
	return slices.Equal(g.names, []string{"train"}) && !slices.ContainsFunc(g.unassigned, hasHeldOutWord)
}

// mayAllBeTraining reports whether the files without a keyword may be training data as much as those with one, like emma.txt
// beside the_great_train_robbery.txt, but unlike labels.csv beside news_train.csv.
func (g splitGuess) mayAllBeTraining() bool {
	isPeer := func(rel string) bool { return !isCompanion(rel) && !hasHeldOutWord(rel) }
	return !g.isUnambiguous && slices.Equal(g.names, []string{"train"}) && slices.ContainsFunc(g.unassigned, isPeer)
}

// omitsMostData reports whether the training split of g has no held-out counterpart, and omits most of the files and bytes,
// although their names suggest nothing but data.
func (s *search) omitsMostData(g splitGuess, data dataListing) bool {
	if g.counts["train"] == 0 || 2*len(g.unassigned) <= len(data.relPaths) || g.rule.hasPair(data.relPaths) {
		return false
	}
	if 2*source.TotalSize(s.filesOfSplit(data, g.rule, "train")) > source.TotalSize(data.read) { // one large file beside small benchmarks
		return false
	}
	isNoPeer := func(rel string) bool {
		return isCompanion(rel) || hasHeldOutWord(rel) || hasNonClassWord(path.Dir(rel))
	}
	return 2*len(slices.DeleteFunc(slices.Clone(g.unassigned), isNoPeer)) > len(data.relPaths)
}

// hasHeldOutWord reports whether rel contains a word such as testset, holdout or held_out.
func hasHeldOutWord(rel string) bool {
	words := splitname.Words(rel)
	letters := strings.Join(words, "")
	return slices.ContainsFunc(words, splitname.IsHeldOut) || strings.Contains(letters, "holdout") || strings.Contains(letters, "heldout")
}

// hasTrainingDir reports whether one of the outermost directories in which relPaths differ has a name such as train.
func hasTrainingDir(relPaths []string) bool {
	return slices.ContainsFunc(newClassLevel(dirsOf(relPaths)).names, func(name string) bool { return splitname.Denoted(name) == "train" })
}

// requestedSplits returns the splits of g that Options.Split selects, or nil if one has a custom name or does not exist.
func (s *search) requestedSplits(g splitGuess) (requested []string) {
	if s.Split == "" && len(g.names) == 1 {
		return g.names
	}
	for name := range strings.SplitSeq(s.Split, "+") {
		split := keywords[strings.TrimSpace(name)]
		if !slices.Contains(g.names, split) {
			return nil
		}
		requested = append(requested, split)
	}
	return requested
}

// checkSelection raises a doubt if Options.Split omits files because of keywords that may not denote splits.
func (s *search) checkSelection(g splitGuess, data dataListing) error {
	requested := s.requestedSplits(g)
	isRequested := func(split string) bool { return slices.Contains(requested, split) }
	isRequestedDir := func(name string) bool { return isRequested(splitname.Denoted(name)) && !mayContainAllSplits(name) }

	isDoubtful := false
	switch g.rule.findKeywordPlace(data.relPaths, data.filePerSample) {
	case inSplitNames:
		isDoubtful = !g.isUnambiguous && (g.rule.isFlat(data.relPaths) || !hasTrainingDir(data.relPaths))
	case inClassNames:
		isDoubtful = true
	case inSampleNames:
		isClassOfRequestedSplit := isRequestedDir(path.Base(path.Dir(s.absoluteBase()))) // such as train/person
		isDoubtful = !g.isUnambiguous || isClassOfRequestedSplit
	case inDataFileNames:
		isDoubtful = isRequestedDir(s.enclosingSplitDir(data.dir, data.relPaths))
	}
	if !isDoubtful && (data.filePerSample || !g.mayAllBeTraining()) {
		return nil
	}
	return s.doubtSelection(g, data)
}

// doubtSelection raises a doubt if the requested splits of g omit some of the data files.
func (s *search) doubtSelection(g splitGuess, data dataListing) error {
	requested := s.requestedSplits(g)
	if requested == nil || s.isExplicitFileList() {
		return nil
	}
	isRequested := func(split string) bool { return slices.Contains(requested, split) }
	var selected []source.File
	var omitted []string
	selectedName := ""
	for i, rel := range data.relPaths {
		if splits, element := g.rule(rel); slices.ContainsFunc(splits, isRequested) {
			selected, selectedName = append(selected, data.rowFiles[i]), cmp.Or(selectedName, element)
		} else {
			omitted = append(omitted, rel)
		}
	}
	if omitted == nil {
		return nil
	}
	advice := s.advisePattern("the split's files", selected, "move them into a directory of their own, and open that")
	if isRequested("train") && format.IsSmallMinority(len(selected), len(data.relPaths)) && !hasTrainingDir(data.relPaths) {
		if quoted, ok := s.suggestPattern(s.filesNotHeldOut(data, g.rule)); ok {
			advice = fmt.Sprintf(`to read all files but those named like held-out data, open %s with Options.Split "*"; %s`, quoted, advice)
		} else {
			advice = `to read all files but those named like held-out data, move those away, and set Options.Split to "*"`
		}
	}
	return s.doubtDivision(data, note.Doubt{
		Cause: fmt.Sprintf("%s: the split %q is selected by a word in names such as %s, which may not denote a split, "+
			"so it would have only %d of the %d files, and omit the others",
			s.path, cmp.Or(s.Split, requested[0]), selectedName, len(selected), len(data.relPaths)),
		Files:  omitted,
		Advice: advice,
	})
}

// filesNotHeldOut returns the data files that r assigns to the training split or to none, unless their names say "holdout".
func (s *search) filesNotHeldOut(data dataListing, r splitRule) []source.File {
	return source.Filter(data.read, func(f *source.File) bool {
		rel := strings.TrimPrefix(s.relPath(*f), data.dir)
		splits, _ := r(rel)
		return slices.Equal(splits, []string{"train"}) || len(splits) == 0 && !saysHoldout(rel)
	})
}

// doubtHeldOutData raises the doubts about a config whose files are all read as training data. g is their division by
// keywords, which is not used.
func (s *search) doubtHeldOutData(g splitGuess, data dataListing) {
	if s.Split == allSplits || s.hasMetadata(data) && folder.HasMetadata(data.read) {
		return
	}
	if data.filePerSample {
		s.doubtSplitsAmongClasses(data.files, data.dir, data.relPaths)
	} else if len(g.names) > 0 && !g.namesNoHeldOutData() && !s.pathNamesSplits(g.names) && !haveFreeNames(g.unassigned) {
		s.doubtNamedFiles(g, data)
	} else if !saysHoldout(s.pattern) {
		s.doubtHoldoutFiles(data)
	}
	s.doubtSplitLists(filelist.Subtract(data.files, data.read), data.filePerSample)
}

// saysHoldout reports whether a path contains a word such as holdout or held_out.
func saysHoldout(name string) bool {
	words := " " + strings.Join(splitname.Words(name), " ") + " "
	return slices.ContainsFunc([]string{" holdout ", " heldout ", " hold out ", " held out ", " holdoutset ", " heldoutset "},
		func(word string) bool { return strings.Contains(words, word) })
}

// doubtHoldoutFiles raises a doubt if files such as holdout.csv are read together with others.
func (s *search) doubtHoldoutFiles(data dataListing) {
	parent := data.dir + slashpath.CommonDir(data.relPaths)
	heldOut := source.Filter(data.read, func(f *source.File) bool { return saysHoldout(strings.TrimPrefix(s.relPath(*f), parent)) })
	training := filelist.Subtract(data.read, heldOut)
	if len(heldOut) == 0 || len(training) == 0 || haveFreeNames(data.relPaths) {
		return
	}
	s.doubt(note.Doubt{
		Cause:        fmt.Sprintf("%s: files such as %s would be read together with names that suggest held-out data", s.path, s.relPath(training[0])),
		Files:        namesOf(heldOut),
		Advice:       s.adviseTrainingFiles(training),
		MayBeHeldOut: true,
	})
}

// doubtNamedFiles raises a doubt because files with a split keyword in their names, such as final_test.csv, are read
// together with files that have none.
func (s *search) doubtNamedFiles(g splitGuess, data dataListing) {
	isArray := func(rel string) bool { return path.Ext(rel) == ".npy" }
	namesColumn := slices.Equal(g.names, []string{"validation"}) && slices.ContainsFunc(data.relPaths, isArray) // as valid_mask.npy does
	if namesColumn {
		return
	}
	training, named := s.filesOfSplit(data, g.rule, "train"), filelist.Subtract(data.read, s.filesOfSplit(data, g.rule, ""))
	if format.IsSmallMinority(len(training), len(data.read)) {
		training = s.filesNotHeldOut(data, g.rule)
	}
	s.doubt(note.Doubt{
		Cause:        fmt.Sprintf("%s: files such as %s would be read together with names that suggest the splits %q", s.path, g.unassigned[0], g.names),
		Files:        namesOf(named),
		Advice:       s.adviseTrainingFiles(training),
		MayBeHeldOut: true,
	})
}
