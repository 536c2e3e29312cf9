package splitname

import (
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/files/slashpath"
)

// HeldOutDirs returns the directories such as test/ that lie among the classes of a dataset. dirs lists the directories
// of its samples, each of which is empty or ends in a slash. A name does not count if it occurs in pattern, by which the
// user has selected the files, or if its opposite exists too.
//
// The result is nil if all samples belong to one split, as with train/control and train/test, or cat/test and dog/test.
func HeldOutDirs(dirs []string, pattern string) (heldOut []string) {
	parent := slashpath.CommonDir(dirs)
	if slices.ContainsFunc(strings.Split(parent, "/"), func(name string) bool { return Denoted(name) != "" }) {
		return nil
	}
	isHeldOut := map[string]bool{}
	for _, dir := range dirs {
		for end := len(parent); end < len(dir); {
			name, _, _ := strings.Cut(dir[end:], "/")
			end += len(name) + 1
			if _, seen := isHeldOut[name]; !seen {
				isHeldOut[name] = IsHeldOut(name) && !hasNegation(name, dirs) && !strings.Contains(pattern, name)
			}
			if isHeldOut[name] {
				heldOut = append(heldOut, dir[:end])
				break
			}
		}
	}
	if len(heldOut) == len(dirs) {
		return nil
	}
	return slices.Compact(heldOut)
}

// hasNegation reports whether one of dirs is the opposite of name, as "1_invalid" is of "0_valid".
func hasNegation(name string, dirs []string) bool {
	letters := func(name string) string { return strings.Join(Words(name), "") }
	for _, dir := range dirs {
		for other := range strings.SplitSeq(dir, "/") {
			if prefix, ok := strings.CutSuffix(letters(other), letters(name)); ok && slices.Contains([]string{"in", "no", "non", "not", "un"}, prefix) {
				return true
			}
		}
	}
	return false
}
