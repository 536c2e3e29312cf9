package array

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/files/splitname"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/note"
)

// nonSampleWords lists words in the names of arrays that are about splits, but do not contain their samples. For example,
// train_mask and test_mask are columns of a graph's nodes, and train_loss and val_loss are columns of a training log.
var nonSampleWords = strings.Fields("acc accuracy err error errors idx in index indexes indices is loss losses mask masks score scores size")

// ArrayNames returns the names of the arrays in an .npz file.
func ArrayNames(ctx context.Context, in *format.File) (names []string, err error) {
	z, err := in.OpenZip(ctx)
	if err != nil {
		return nil, err
	}
	defer z.Close()
	for _, entry := range z.File {
		names = append(names, strings.TrimSuffix(entry.Name, ".npy"))
	}
	return names, nil
}

// HasSplits reports whether the named arrays contain the samples of several splits. That requires two names that differ
// only in the split keyword, like x_train and x_test, so a keyword may also be an ordinary word.
func HasSplits(names []string) bool { return len(pairedKeywords(names)) > 0 }

// pairedKeywords returns the keyword of each name that differs from another name only in its split.
func pairedKeywords(names []string) map[string]splitname.Slot {
	type rest struct{ before, after string }
	first, paired := map[rest]splitname.Slot{}, map[string]splitname.Slot{}
	isNonSample := func(word string) bool { return slices.Contains(nonSampleWords, word) }
	for _, name := range names {
		for _, slot := range splitname.Slots(name) {
			key := rest{strings.ToLower(slot.Before), strings.ToLower(slot.After)}
			if slices.ContainsFunc(splitname.Words(key.before+" "+key.after), isNonSample) {
				continue
			}
			if other, ok := first[key]; !ok {
				first[key] = slot
			} else if other.Split() != slot.Split() {
				paired[name], paired[other.Before+other.Keyword+other.After] = slot, other
			}
		}
	}
	return paired
}

// SplitKeywords returns the split keyword in each of the named arrays that has one. A keyword counts if it is a whole
// word. In a file with names such as Xtrain and Xtest, it also counts at either end of a name.
func SplitKeywords(names []string) map[string]splitname.Slot {
	isWholeWord := func(s splitname.Slot) bool {
		return slices.Contains(splitname.Words(s.Before+s.Keyword+s.After), strings.ToLower(s.Keyword))
	}
	keywords := pairedKeywords(names)
	joined := map[string]bool{} // the keywords that are part of a longer word in a pair
	for _, slot := range keywords {
		if !isWholeWord(slot) {
			joined[strings.ToLower(slot.Keyword)] = true
		}
	}
	for _, name := range names {
		slots := slices.DeleteFunc(splitname.Slots(name), func(s splitname.Slot) bool {
			isAtEnd := s.Before == "" || s.After == ""
			return !isWholeWord(s) && (!isAtEnd || !joined[strings.ToLower(s.Keyword)])
		})
		if _, isPaired := keywords[name]; !isPaired && len(slots) == 1 {
			keywords[name] = slots[0]
		}
	}
	return keywords
}

// splitParts returns the parts that read the splits in set.ArraySplits from the arrays of the .npz file in. Several splits
// are concatenated, so their columns are named without the keyword.
func splitParts(notes note.Sink, in *format.File, set *format.Set, arrays []array) (parts []format.Part, err error) {
	var names []string
	for _, a := range arrays {
		names = append(names, a.Name)
	}
	keywords := SplitKeywords(names)
	if others := slices.DeleteFunc(names, func(name string) bool { return keywords[name].Keyword != "" }); len(others) > 0 {
		notes.Warnf("%s: the arrays %q belong to no split, and are not read", in.Name, others)
	}
	for _, split := range set.ArraySplits {
		var selected []array
		for _, a := range arrays {
			slot, ok := keywords[a.Name]
			if !ok || slot.Split() != split {
				continue
			}
			if len(set.ArraySplits) > 1 {
				a.Name = nameWithoutKeyword(slot)
			}
			selected = append(selected, a)
		}
		if selected == nil {
			return nil, in.Err(fault.Optionf("the file has no arrays of the split %q; open it separately from the other files", split))
		}
		next, err := npyParts(notes, set, selected)
		if err != nil {
			return nil, err
		}
		if parts != nil && !maps.Equal(describeColumns(parts[0]), describeColumns(next[0])) {
			return nil, in.Err(fault.Optionf("the splits %q and %q cannot be concatenated, because their arrays differ in names, types or shapes; "+
				"set Options.Split to one of them", set.ArraySplits[0], split))
		}
		parts = append(parts, next...)
	}
	return parts, nil
}

// nameWithoutKeyword returns "x" for x_train, and "value" for an array that is named only after its split.
func nameWithoutKeyword(s splitname.Slot) string {
	const separators = "_-. /"
	name := strings.TrimRight(s.Before, separators) + s.After
	return cmp.Or(strings.TrimLeft(name, separators), "value")
}

// describeColumns returns the type of each column of p, by name.
func describeColumns(p format.Part) map[string]string {
	types := map[string]string{}
	for _, c := range p.Columns {
		types[c.Name] = fmt.Sprint(c.Kind, c.Type, c.Shape, c.Unit)
	}
	return types
}
