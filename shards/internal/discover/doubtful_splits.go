package discover

// This file handles split keywords that may be ordinary words, as in the class bullet_train, or left over from an
// earlier division of the data, as in train/COCO_val2014_1.png.

import (
	"context"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/encoding/stabletext"
	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/files/splitname"
	"github.com/shardfeed/shardfeed/shards/internal/discover/filelist"
	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/source"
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
	for name := range strings.SplitSeq(path.Base(base)+"/"+dir+filelist.CommonDir(relPaths), "/") {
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
	return len(splitsInName(name)) == 1 && splitname.Topic(name) == ""
}

// mayContainAllSplits reports whether a directory has a name such as training_data, which people also use for a whole
// dataset.
func mayContainAllSplits(name string) bool {
	words := splitname.Words(name)
	return slices.Contains(words, "data") || slices.Contains(words, "dataset")
}

// dividesOneSplit reports whether g divides the samples in one split's directory by words in the names of the samples
// or their classes. relPaths lists the samples, relative to dir.
func (s *search) dividesOneSplit(g splitGuess, dir string, relPaths []string) bool {
	assigned := len(relPaths) - len(g.unassigned)
	omitsAssignedSamples := func(split string) bool { return g.counts[split] < assigned }
	if !slices.ContainsFunc(g.names, omitsAssignedSamples) {
		return false
	}
	splitDir := s.enclosingSplitDir(dir, relPaths)
	return splitDir != "" && !mayContainAllSplits(splitDir) && g.rule.findKeywordPlace(relPaths, true) != inSplitNames
}

// warnDoubtfulSelection warns if Options.Split omits some of relPaths because of keywords that may not denote splits.
func (s *search) warnDoubtfulSelection(ctx context.Context, g splitGuess, dir string, relPaths []string, filePerSample bool) {
	var requested []string
	for name := range strings.SplitSeq(s.Split, "+") {
		split := keywords[strings.TrimSpace(name)]
		if !slices.Contains(g.names, split) {
			return // the split has a custom name, or does not exist
		}
		requested = append(requested, split)
	}
	isRequested := func(split string) bool { return slices.Contains(requested, split) }
	isRequestedDir := func(name string) bool {
		return isSplitDirName(name) && isRequested(splitsInName(name)[0]) && !mayContainAllSplits(name)
	}

	splitDir, isDoubtful := s.enclosingSplitDir(dir, relPaths), !g.isUnambiguous
	switch g.rule.findKeywordPlace(relPaths, filePerSample) {
	case inClassNames:
		isDoubtful = true
	case inSampleNames:
		isClassOfRequestedSplit := isRequestedDir(path.Base(path.Dir(s.absoluteBase()))) // such as train/person
		isDoubtful = isDoubtful || splitDir != "" || isClassOfRequestedSplit || g.unassigned != nil
	case inDataFileNames:
		isDoubtful = isDoubtful || isRequestedDir(splitDir)
	}
	if !isDoubtful {
		return
	}

	count, selectedName, omittedPath := 0, "", ""
	for _, rel := range slices.Backward(relPaths) {
		if splits, element := g.rule(rel); slices.ContainsFunc(splits, isRequested) {
			count, selectedName = count+1, element
		} else {
			omittedPath = rel
		}
	}
	advice := fmt.Sprintf("set Options.Split to %q", EveryFile)
	if parent := dir + filelist.CommonDir(relPaths); parent != "" && s.isDir { // EveryFile would read parent as the only class
		advice = fmt.Sprintf("open %s/%s and %s", strings.TrimSuffix(s.path, "/"), parent, advice)
	}
	if count < len(relPaths) {
		format.Warn(ctx, fmt.Sprintf("%s: the split %q has only %d of the %d files, and omits others such as %s, "+
			"because it is selected by a word in names such as %s, which may not denote a split; "+
			"%s to read every file, or select the files with a glob pattern",
			s.path, s.Split, count, len(relPaths), omittedPath, selectedName, advice))
	}
}
