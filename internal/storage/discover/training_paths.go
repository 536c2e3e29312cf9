package discover

// This file derives the paths that a dataset's other splits may have, such as data/train for data/val. It reads nothing.

import (
	"maps"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/base/lazy"
	"github.com/shardfeed/shardfeed/internal/files/splitname"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// A pathElement is the element of a path that may name a split. The path is the concatenation of the fields. The zero
// value has no siblings.
type pathElement struct{ parent, name, rest string }

// lastElement returns the last element of p, which rest follows. A host, bucket or repository never names a split.
func lastElement(p, rest string) pathElement {
	parent, name := path.Split(strings.TrimSuffix(p, "/"))
	isBucket := source.IsRemote(p) && strings.Count(parent, "/") < 3
	isRepository := strings.HasPrefix(p, "hf://") && strings.Count(parent, "/") < 5
	if isBucket || isRepository {
		return pathElement{}
	}
	return pathElement{parent, name, rest}
}

// outer returns the element before e.
func (e pathElement) outer() pathElement { return lastElement(e.parent, "/"+e.name+e.rest) }

// siblingPath returns the path with name in place of e.
func (e pathElement) siblingPath(name string) string { return e.parent + name + e.rest }

// isNamedLikeSplit reports whether e has one split's keyword as a whole word, like val2017.
func (e pathElement) isNamedLikeSplit() bool { return len(splitsInName(e.name)) == 1 }

// trainingNames returns the names that the training split next to e may have. It is empty for the training split itself,
// whose labels do not depend on other splits.
func (e pathElement) trainingNames() []string {
	names := splitname.TrainingNames(e.name)
	if e.isNamedLikeSplit() {
		return slices.DeleteFunc(names, func(name string) bool { return !splitname.Has(name, "train") })
	} else if source.IsRemote(e.parent) && !isCompoundHeldOut(e.name) {
		return nil
	}
	return names
}

// otherHeldOutNames returns the names that other validation or test splits next to e may have.
func (e pathElement) otherHeldOutNames() (names []string) {
	training := e.trainingNames()
	if len(training) == 0 {
		return nil
	}
	slots := splitname.Slots(training[0])
	i := slices.IndexFunc(slots, func(slot splitname.Slot) bool { return slot.Split() == "train" })
	for _, keyword := range heldOutKeywords() {
		if i >= 0 && slots[i].Replace(keyword) != e.name {
			names = append(names, slots[i].Replace(keyword))
		}
	}
	return names
}

// heldOutKeywords returns the keywords of the validation and test splits, sorted.
func heldOutKeywords() []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(keywords)), func(word string) bool { return keywords[word] == "train" })
}

// isCompoundHeldOut reports whether a word of name begins with a validation or test keyword, as in testset or MyTestData.
// Unlike the keyword in medieval, such a one is worth a request for the training split.
func isCompoundHeldOut(name string) bool {
	return slices.ContainsFunc(splitname.Slots(name), func(slot splitname.Slot) bool { return slot.Split() != "train" && beginsWord(slot) })
}

func beginsWord(slot splitname.Slot) bool {
	isLower := func(c byte) bool { return 'a' <= c && c <= 'z' }
	return slot.Before == "" || !isLower(slot.Keyword[0]) || !isLower(slot.Before[len(slot.Before)-1]|0x20)
}

var (
	heldOutWord   = lazy.Regexp(`(?i)(?:^|[^a-z])(` + strings.Join(heldOutKeywords(), "|") + `)(?:$|[^a-z])`)
	shardOfTotal  = lazy.Regexp(`-\d+-of-\d+[^./]*`)
	shardsOfTotal = lazy.Regexp(`-\d*(\*|\{[^}/]*\}|\[[^]/]*\])-of-\d+[^./]*`)
)

// LooksHeldOut reports whether a validation or test keyword begins a word in the last two elements of the path name, as
// in test.csv and testset.csv, but not in latest.csv.
func LooksHeldOut(name string) bool {
	last := lastElement(filepath.ToSlash(name), "")
	return slices.ContainsFunc([]string{last.name, last.outer().name}, func(element string) bool {
		return heldOutWord().MatchString(element) || isCompoundHeldOut(element)
	})
}

// TrainingPaths returns the paths that the training split of the table at the path name may have, the likeliest first. It
// replaces a keyword, such as "test", in the last two elements. The first numWholeWords paths replace only whole words.
// isCertain reports whether the keyword was an entire element, ignoring its extension.
func TrainingPaths(name string) (paths []string, numWholeWords int, isCertain bool) {
	last := lastElement(filepath.ToSlash(name), "")
	add := func(other string) {
		if other = shardOfTotal().ReplaceAllString(other, "-*"); !slices.Contains(paths, other) {
			paths = append(paths, other)
		}
	}
	for _, word := range []string{"train", "training", "Train", "TRAIN"} {
		for e, level := last, 0; level < 2; e, level = e.outer(), level+1 {
			if at := heldOutWord().FindStringSubmatchIndex(e.name); at != nil {
				isCertain = isCertain || at[2] == 0 && (at[3] == len(e.name) || e.name[at[3]] == '.')
				e.name = e.name[:at[2]] + word + e.name[at[3]:]
				add(e.siblingPath(e.name))
			} else if strings.Contains(strings.ToLower(e.name), "train") {
				break
			}
		}
	}
	numWholeWords = len(paths)
	// A keyword inside a word, as in testset.csv, counts only if the training sibling exists.
	for e, level := last, 0; level < 2 && !splitname.Has(e.name, "train"); e, level = e.outer(), level+1 {
		if heldOutWord().MatchString(e.name) {
			continue
		}
		for _, sibling := range slices.Backward(splitname.TrainingNames(e.name)) { // the likeliest stays in e
			e.name = sibling
			add(e.siblingPath(sibling))
		}
	}
	for _, other := range paths { // the training split may have another number of shards
		add(shardsOfTotal().ReplaceAllString(other, "-*"))
	}
	return paths, numWholeWords, isCertain
}
