package discover

// This file handles split keywords inside longer words, as in testset.csv. Such a keyword counts only if a sibling has
// another split's keyword in the same place, because many ordinary words contain one, as latest does.

import (
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/files/splitname"
)

// nameAtDepth is a file or directory name, with the number of directories above it.
type nameAtDepth struct {
	name  string
	depth int
}

// compoundNames maps names such as testset.csv to a spelling in which the keyword is a word of its own, such as
// _test_set.csv.
type compoundNames map[nameAtDepth]string

// findCompoundNames returns the names in relPaths that denote a split by a keyword inside a word. It omits the splits
// that have a positive count in reserved.
func findCompoundNames(relPaths []string, reserved map[string]int) compoundNames {
	slotsOf := map[nameAtDepth][]splitname.Slot{}
	add := func(name string, depth int) {
		if mayHaveKeyword(name) {
			slotsOf[nameAtDepth{name, depth}] = splitname.Slots(name)
		}
	}
	lastDir, depth := "", 0
	for _, rel := range relPaths {
		dir, file := path.Split(rel)
		if dir != lastDir {
			lastDir, depth = dir, 0
			for name := range strings.SplitSeq(dir, "/") {
				add(name, depth)
				depth++
			}
			depth--
		}
		add(file, depth)
	}

	const several = "several"
	splitAt := map[nameAtDepth]string{} // the split whose keyword occurs at each place
	for n, slots := range slotsOf {
		for _, slot := range slots {
			for _, place := range slot.Places() {
				if key := (nameAtDepth{place, n.depth}); splitAt[key] == "" {
					splitAt[key] = slot.Split()
				} else if splitAt[key] != slot.Split() {
					splitAt[key] = several
				}
			}
		}
	}
	found := compoundNames{}
	for n, slots := range slotsOf {
		hasSibling := func(place string) bool { return splitAt[nameAtDepth{place, n.depth}] == several }
		for _, slot := range slots {
			if reserved[slot.Split()] == 0 && slices.ContainsFunc(slot.Places(), hasSibling) && splitsInName(n.name) == nil {
				found[n] = slot.Before + "_" + slot.Keyword + "_" + slot.After
				break
			}
		}
	}
	return found
}

// hasDerivedWord reports whether a keyword in c is the stem of an ordinary word, such as trainer or tested.
func (c compoundNames) hasDerivedWord() bool {
	endings := []string{"able", "ed", "ee", "ees", "er", "ers"}
	isStem := func(slot splitname.Slot) bool {
		words := splitname.Words(slot.Keyword + slot.After)
		return slices.Contains(endings, strings.TrimPrefix(words[0], strings.ToLower(slot.Keyword)))
	}
	for n := range c {
		if slices.ContainsFunc(splitname.Slots(n.name), isStem) {
			return true
		}
	}
	return false
}

// respell replaces the compound names in rel.
func (c compoundNames) respell(rel string) string {
	names := strings.Split(rel, "/")
	for depth, name := range names {
		if spelling, ok := c[nameAtDepth{name, depth}]; ok {
			names[depth] = spelling
		}
	}
	return strings.Join(names, "/")
}

// guessCompoundSplits returns the splits of relPaths if keywords inside words add to those of g, which knows only whole
// words. relPaths lists the data files, relative to dir.
func (s *search) guessCompoundSplits(g splitGuess, dir string, relPaths []string, filePerSample bool) (better splitGuess, ok bool) {
	isComplete := g.unassigned == nil && len(g.names) > 1
	hasCustomName := slices.ContainsFunc(g.names, func(name string) bool { return keywords[name] == "" })
	if isComplete || hasCustomName {
		return g, false
	}
	var reserved map[string]int // trainLabels.csv is not a part of the split train.csv
	if g.isUnambiguous && g.unassigned != nil {
		reserved = g.counts
	}
	candidates := relPaths
	if filePerSample && g.unassigned == nil {
		candidates = dirsOf(relPaths) // the samples of one split are not divided by their names
	}
	compounds := findCompoundNames(candidates, reserved)
	if len(compounds) == 0 {
		return g, false
	}
	respelled := make([]string, len(relPaths))
	for i, rel := range relPaths {
		respelled[i] = compounds.respell(rel)
	}
	r, isUnambiguous := inferRule(respelled, filePerSample)
	better = newGuess(func(rel string) ([]string, string) { return r(compounds.respell(rel)) }, relPaths)
	if !isUnambiguous || len(better.names) < 2 || maps.Equal(better.counts, g.counts) {
		return g, false
	}
	if filePerSample && r.isFlat(respelled) { // the directories may be classes
		if compounds.hasDerivedWord() {
			return g, false
		}
		return better, better.unassigned == nil && !s.isInOneSplit(dir, relPaths)
	}
	if len(g.names) > 0 || !compounds.mayBeOrdinaryWords() {
		return better, true
	}
	const minOrdinaryNames = 3
	others := countOtherTopics(better.unassigned, slashpath.CommonDir(relPaths))
	better.mayOmitData = others > 0
	return better, others == 0 || others < minOrdinaryNames && s.Split != allSplits
}

// mayBeOrdinaryWords reports whether nothing sets the keywords apart from the letters around them, as in trainer and
// retest. A generic word does so in trainset, and a capital letter in newsTrain.
func (c compoundNames) mayBeOrdinaryWords() bool {
	isSetApart := func(slot splitname.Slot) bool {
		ending := strings.TrimSuffix(slot.After, strings.TrimLeft(slot.After, "abcdefghijklmnopqrstuvwxyz"))
		return beginsWord(slot) && splitname.Topic(ending) == ""
	}
	for n := range c {
		name := n.name
		if stem, _, _ := strings.Cut(name, "."); stem == strings.ToUpper(stem) {
			name = strings.ToLower(name)
		}
		if slices.ContainsFunc(splitname.Slots(name), isSetApart) {
			return false
		}
	}
	return true
}

// countOtherTopics returns the number of topics among the files and directories in parent that contain relPaths. A
// competition's sample submission does not count, because it is no data.
func countOtherTopics(relPaths []string, parent string) int {
	topics, last := map[string]bool{}, ""
	for _, rel := range relPaths {
		name, _, _ := strings.Cut(rel[len(parent):], "/")
		if name != last && !strings.Contains(strings.ToLower(name), "submission") {
			topics[splitname.Topic(name)] = true
		}
		last = name
	}
	return len(topics)
}
