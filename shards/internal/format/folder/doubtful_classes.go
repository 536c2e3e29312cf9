package folder

import (
	"fmt"
	"path"
	"slices"
	"strings"

	"golang.org/x/text/unicode/norm"

	"github.com/shardfeed/shardfeed/internal/files/copyname"
	"github.com/shardfeed/shardfeed/internal/files/splitname"
	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// DoubtfulClasses returns a warning for each reason why one of classes is probably not a class: it is a split, a copy of
// another class, or another class's name in a different Unicode form. files contains the samples, whose Root is the
// parent of their class directory. dataset names them in the messages, which end with advice.
func DoubtfulClasses(dataset string, classes []string, files []source.File) (warnings []string) {
	isClass, byComposedName := map[string]bool{}, map[string]string{}
	for _, name := range classes {
		isClass[name] = true
	}
	var split, copied, otherForm string
	for _, name := range classes {
		if split == "" && len(classes) > 1 && isSplit(name, isClass, files) {
			split = fmt.Sprintf("%s: the directory %q seems to be a split, but is read as a class; if it is a split, move it out, "+
				"or give each split a directory with its own class directories, such as train/cat and val/cat; "+
				"if it is a class, rename it", dataset, name)
		}
		if original, saysCopy := copyname.Original(name); copied == "" && saysCopy && isClass[original] {
			copied = fmt.Sprintf("%s: the directory %q seems to be a copy of %q, but is read as another class; "+
				"remove it from the dataset, or rename it if it is a class", dataset, name, original)
		}
		composed := norm.NFC.String(name)
		if other, ok := byComposedName[composed]; ok && otherForm == "" {
			otherForm = fmt.Sprintf("%s: the class %q has two labels, because its name occurs in two Unicode forms (%+q and %+q), "+
				"as after copying from a Mac; give all of its directories the same form of the name, and merge them within each split",
				dataset, composed, other, name)
		}
		byComposedName[composed] = name
	}
	return slices.DeleteFunc([]string{split, copied, otherForm}, func(warning string) bool { return warning == "" })
}

// isSplit reports whether the class name is probably a split. A name such as "train" or "my_val" counts only if its
// directory contains directories that are named like other classes.
func isSplit(name string, isClass map[string]bool, files []source.File) bool {
	if splitname.IsHeldOut(name) && !hasNegation(name, isClass) && !isInSplitDirectory(files) {
		return true
	}
	if !splitname.IsHeldOut(name) && !hasSplitKeyword(name) {
		return false
	}
	return slices.ContainsFunc(files, func(f source.File) bool {
		below, isInside := strings.CutPrefix(f.Below(), name+"/")
		inner, _, isNested := strings.Cut(below, "/")
		return isInside && isNested && inner != name && isClass[inner]
	})
}

func hasSplitKeyword(name string) bool {
	return slices.ContainsFunc(splitname.Words(name), func(word string) bool { return splitname.Keywords[word] != "" })
}

// hasNegation reports whether another class is the opposite of name, as "1_invalid" is of "0_valid".
func hasNegation(name string, isClass map[string]bool) bool {
	letters := func(name string) string { return strings.Join(splitname.Words(name), "") }
	for other := range isClass {
		if prefix, ok := strings.CutSuffix(letters(other), letters(name)); ok && slices.Contains([]string{"in", "no", "non", "not", "un"}, prefix) {
			return true
		}
	}
	return false
}

// isInSplitDirectory reports whether the class directories of files are in a split's directory, as in train/control.
func isInSplitDirectory(files []source.File) bool {
	if len(files) == 0 {
		return false
	}
	parent := path.Base(files[0].Root)
	return hasSplitKeyword(parent) && splitname.Topic(parent) == ""
}
