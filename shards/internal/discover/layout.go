package discover

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"
	"unicode"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/files/splitname"
	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/format/all"
	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// splitFiles has the files of each split, sorted by name.
type splitFiles map[string][]source.File

// names returns the names of the splits in the order of Python's datasets.
func (l splitFiles) names() []string {
	rank := func(name string) int { return -slices.Index([]string{"test", "validation", "train"}, name) }
	return slices.SortedFunc(maps.Keys(l), func(a, b string) int { return cmp.Or(rank(a)-rank(b), cmp.Compare(a, b)) })
}

// find returns the split that a name means, or "": val also means validation, and the reverse.
func (l splitFiles) find(name string) (found string) {
	if l[name] != nil {
		return name
	}
	for other := range l {
		if keywords[name] != "" && keywords[strings.ToLower(other)] == keywords[name] {
			if found != "" {
				return ""
			}
			found = other
		}
	}
	return found
}

// join returns the files of some splits, in that order and each once.
func (l splitFiles) join(names []string) (files []source.File) {
	if len(names) == 1 {
		return l[names[0]]
	}
	seen := map[string]bool{}
	for _, name := range names {
		files = append(files, without(l[name], seen)...)
		addNames(seen, l[name])
	}
	return files
}

// SplitError is shards.SplitError.
type SplitError struct {
	Path   string
	Splits map[string]string
}

// Error names the splits, and says how to choose one.
func (e *SplitError) Error() string {
	names, example := slices.Sorted(maps.Keys(e.Splits)), ""
	if len(names) > 0 {
		if p := cmp.Or(e.Splits["train"], e.Splits[names[0]]); len(p) < len(e.Path)+200 {
			example = fmt.Sprintf(", such as '%s', or choose one", p)
		}
	}
	return fmt.Sprintf("shards: %s has the splits %q; open one of them%s with Options.Split (%q reads every file)",
		e.Path, names, example, EveryFile)
}

// infer finds the splits of the files below a directory by their names. If the names don't clearly
// mean splits, all files are the split "train".
func (s *search) infer(ctx context.Context, files []source.File, dir string) (splitFiles, error) {
	whole := splitFiles{"train": files}
	if s.Split == "" && !s.mayHaveSplits(files, dir) {
		return whole, nil
	}
	rels, samples, err := s.dataPaths(ctx, files, dir)
	if err != nil {
		return whole, nil // reading them reports it
	}
	guess, err := s.guessSplits(ctx, files, dir, rels, samples)
	if err != nil {
		return nil, err
	}
	expectsOnlyTraining := keywords[s.Split] == "train" || s.Split == "" && s.dir
	if len(guess.names) == 0 && expectsOnlyTraining {
		if warned := s.warnOfCompounds(ctx, rels); !warned {
			s.warnOfSplitNames(ctx, files)
		}
	}
	if s.Split != "" && s.Split != allSplits {
		guess.rule = s.withUserSplits(guess)
	} else if use, err := s.checkGuess(ctx, guess, samples); err != nil {
		return nil, err
	} else if !use {
		return whole, nil
	}
	if splits := s.divide(files, dir, guess.rule, rels); len(splits) > 0 {
		return splits, nil
	}
	return whole, nil
}

// dataPaths returns the paths below dir of the files that have rows, and whether each file is one
// sample, as in a folder of images. It fails only if no split is chosen and the files have no format.
func (s *search) dataPaths(ctx context.Context, files []source.File, dir string) (rels []string, samples bool, err error) {
	f, data, err := all.Choose(ctx, files, s.Format)
	switch {
	case err == nil:
		data = f.RowFiles(data)
	case s.Split == "":
		return nil, false, err
	default: // each split may have its own format
		data = slices.DeleteFunc(slices.Clone(files), func(f source.File) bool { return !isData(f) })
	}
	rels = make([]string, len(data))
	for i, file := range data {
		rels[i] = strings.TrimPrefix(s.rel(file), dir)
	}
	return rels, f != nil && f.Folder, nil
}

// splitGuess is what the names of the data files suggest.
type splitGuess struct {
	rule   splitRule
	clear  bool           // whether the names are clearly meant as splits
	names  []string       // of the splits, sorted
	counts map[string]int // the number of data files in each split
	others []string       // the data files without a split
}

// guessSplits finds the rule for the results of dataPaths. A dataset_dict.json overrides the names.
func (s *search) guessSplits(ctx context.Context, files []source.File, dir string, rels []string, samples bool) (g splitGuess, err error) {
	g.rule, g.clear = ruleOf(rels, samples)
	saved, err := s.savedSplits(ctx, dir)
	if err != nil {
		return g, err
	}
	if saved != nil {
		g.rule, g.clear = byFolder(saved), true
	}
	g.counts, g.others = g.rule.count(rels)
	g.names = slices.Sorted(maps.Keys(g.counts))
	isMetadata := func(f source.File) bool { return strings.HasPrefix(s.rel(f), dir+"metadata.") }
	if samples && len(g.names) == 1 && (!g.clear || g.others != nil && slices.ContainsFunc(files, isMetadata)) {
		g.rule, g.names = byFolder(nil), nil // the name is a class, or the metadata says which files are samples
	}
	return g, nil
}

// checkGuess reports whether to use a guess if the user has named no split. It warns of names that may
// be splits, and fails if the only split is held-out data beside other files.
func (s *search) checkGuess(ctx context.Context, g splitGuess, samples bool) (use bool, err error) {
	wholeDir := s.Split == "" && s.dir
	switch {
	case len(g.names) == 0:
		return false, nil
	case !g.clear:
		if !samples && s.dir {
			format.Warn(ctx, fmt.Sprintf("%s: all files are read together, "+
				"although some file names suggest the splits %q; "+
				"set Options.Split to one of them, or to %q to read every file", s.path, g.names, EveryFile))
		}
		return false, nil
	case wholeDir && len(g.names) == 1 && g.others != nil && cmp.Or(keywords[g.names[0]], "train") != "train":
		return false, fault.Optionf("shards: dataset %s has both a %q split and files that belong to no split, such "+
			"as %s; set Options.Split to %[2]q to read only that split, or to %[4]q to read all files",
			s.path, g.names[0], g.others[0], EveryFile)
	}
	return true, nil
}

// withUserSplits extends the guessed rule by the splits that only Options.Split names, such as holdout.
func (s *search) withUserSplits(g splitGuess) splitRule {
	r := g.rule
	for name := range strings.SplitSeq(s.Split, "+") {
		name = strings.TrimSpace(name)
		if g.counts[name] == 0 && keywords[name] == "" {
			r = byWord(name).or(r, nil)
		}
	}
	return r
}

// divide sorts the files into the splits that have any of the data files rels.
func (s *search) divide(files []source.File, dir string, r splitRule, rels []string) splitFiles {
	counts, _ := r.count(rels)
	l := splitFiles{}
	for _, f := range files {
		splits, _ := r(strings.TrimPrefix(s.rel(f), dir))
		for _, split := range splits {
			if counts[split] == len(rels) { // so it also has the files that describe them
				l[split] = files
			} else if counts[split] > 0 {
				if l[split] == nil {
					l[split] = make([]source.File, 0, counts[split])
				}
				l[split] = append(l[split], f)
			}
		}
	}
	return l
}

// mayHaveSplits quickly rules out most directories in which infer finds nothing.
func (s *search) mayHaveSplits(files []source.File, dir string) bool {
	_, found := s.file(dir + "dataset_dict.json")
	for i, last := 0, ""; i < len(files) && !found; i++ {
		rel := s.rel(files[i])
		changed := rel[max(0, commonLength(last, rel)-3):]
		found, last = mayHaveKeyword(changed) || strings.Contains(changed, "-of-"), rel
	}
	return found
}

// warnOfCompounds warns of names such as trainset.csv beside testset.csv, which have no keyword.
func (s *search) warnOfCompounds(ctx context.Context, rels []string) (warned bool) {
	dir, names := commonDir(rels), map[string]string{}
	for _, rel := range rels {
		name, _, _ := strings.Cut(rel[len(dir):], "/")
		if mayHaveKeyword(name) {
			names[strings.ToLower(name)] = name
		}
	}
	for _, name := range slices.Sorted(maps.Keys(names)) {
		before, after, ok := strings.Cut(strings.Replace(name, "training", "train", 1), "train")
		if !ok {
			continue
		}
		for _, word := range slices.Sorted(maps.Keys(keywords)) {
			if other := names[before+word+after]; other != "" && keywords[word] != "train" {
				format.Warn(ctx, fmt.Sprintf("%s: %s and %s are read together, although they may be different splits; "+
					"open one of them, or set Options.Split to %q to read every file", s.path, names[name], other, EveryFile))
				return true
			}
		}
	}
	return false
}

// warnOfSplitNames warns if any files suggest several splits, even unread ones such as Pascal VOC's train.txt.
func (s *search) warnOfSplitNames(ctx context.Context, files []source.File) {
	var mixture splitname.Mixture
	for _, f := range files {
		if !mayHaveKeyword(s.rel(f)) || !isData(f) {
			continue
		}
		if training, heldOut, found := mixture.Add(s.rel(f)); found {
			format.Warn(ctx, fmt.Sprintf("%s: all rows are read as training data, although %s and %s suggest several splits; "+
				"move the training files into a directory named train, or set Options.Split to %q to read every file",
				s.path, training, heldOut, EveryFile))
			return
		}
	}
}

// byWord returns the rule for a split that only the user names, such as holdout.
func byWord(split string) splitRule {
	word := regexp.MustCompile(`(^|\PL)` + regexp.QuoteMeta(strings.ToValidUTF8(split, "/")) + `(\PL|$)`)
	return func(rel string) ([]string, string) {
		if split == "" || !word.MatchString(strings.TrimSuffix(rel, path.Ext(rel))) {
			return nil, ""
		}
		return []string{split}, split
	}
}

// savedSplits returns the splits that DatasetDict.save_to_disk has written to a directory.
func (s *search) savedSplits(ctx context.Context, dir string) ([]string, error) {
	f, ok := s.file(dir + "dataset_dict.json")
	if !ok {
		return nil, nil
	}
	var saved struct{ Splits []string }
	text, err := download(ctx, f)
	if err == nil {
		err = json.Unmarshal(text, &saved)
	}
	if err != nil {
		return nil, fmt.Errorf("shards: %s: %w", f.Name, err)
	}
	return saved.Splits, nil
}

// pick returns the files of the splits that the options name.
func (s *search) pick(ctx context.Context, l splitFiles) ([]source.File, error) {
	names := l.names()
	if s.Split != "" && (s.Split != allSplits || l[allSplits] != nil) {
		var chosen []string
		for name := range strings.SplitSeq(s.Split, "+") {
			split := l.find(strings.TrimSpace(name))
			if folder := path.Base(s.base); split == "" && len(l) == 1 && (folder == name || slices.Contains(splitsOf(folder), keywords[name]) && topic(folder) == "") {
				split = names[0] // the path has chosen it
			}
			if split == "" {
				return nil, fault.Optionf("shards: %s has no split %q; "+
					"set Options.Split to one of %q, or combine several with +", s.path, name, names)
			}
			chosen = append(chosen, split)
		}
		return l.join(chosen), nil
	}
	all := l.join(names)
	several := slices.ContainsFunc(names, func(name string) bool { return len(l[name]) < len(all) })
	switch {
	case s.dir && s.Split == "" && several:
		paths := map[string]string{}
		for _, name := range names {
			key := name
			if usual := keywords[strings.ToLower(name)]; l.find(usual) == name {
				key = usual
			}
			paths[key] = s.pathOf(l[name])
		}
		return nil, &SplitError{s.path, paths}
	case s.dir:
		return all, nil
	}
	// A pattern names its files, but a wildcard may match more than the user thinks.
	if several && s.Split == "" && s.pattern != "" && strings.ContainsAny(s.pattern, "*?[") && len(splitsOf(s.pattern)) < 2 {
		format.Warn(ctx, fmt.Sprintf("pattern %s matches multiple splits %q; "+
			"set Options.Split to one of them, or to %q if that is intended", s.path, names, allSplits))
	}
	return s.files, nil
}

// pathOf returns a path that stands for some of the files. It has the shortest prefixes that no
// other data has.
func (s *search) pathOf(files []source.File) string {
	var others, prefixes []string
	for _, f := range without(s.files, addNames(nil, files)) {
		if isData(f) {
			others = append(others, s.rel(f))
		}
	}
	some := slices.ContainsFunc(files, isData)
	for _, f := range files {
		if some && !isData(f) {
			continue
		}
		rel, n := s.rel(f), 0
		i, _ := slices.BinarySearch(others, rel)
		for _, other := range others[max(0, i-1):min(i+1, len(others))] {
			n = max(n, commonLength(rel, other))
		}
		if slash := strings.IndexByte(rel[n:], '/'); slash >= 0 {
			rel = rel[:n+slash]
		} else if end := strings.IndexFunc(rel[n:], func(r rune) bool { return r < unicode.MaxASCII && !unicode.IsLetter(r) }); end >= 0 {
			rel = rel[:n+max(1, end)] + "*"
		}
		prefixes = append(prefixes, rel)
	}
	if prefixes = slices.Compact(prefixes); len(prefixes) == 1 {
		return s.base + prefixes[0]
	}
	return s.base + "{" + strings.Join(prefixes, ",") + "}"
}
