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
	"github.com/shardfeed/shardfeed/shards/internal/discover/filelist"
	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/format/all"
	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// splitFiles maps each split name to its files, which are sorted by name.
type splitFiles map[string][]source.File

// names returns the split names in Hugging Face order: train, validation and test, then the rest alphabetically.
func (l splitFiles) names() []string {
	rank := func(name string) int { return -slices.Index([]string{"test", "validation", "train"}, name) }
	return slices.SortedFunc(maps.Keys(l), func(a, b string) int { return cmp.Or(rank(a)-rank(b), cmp.Compare(a, b)) })
}

// resolveName returns the split that name refers to, accepting synonyms such as "val" for "validation". It returns ""
// if there is no match or the match is ambiguous.
func (l splitFiles) resolveName(name string) (found string) {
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

// concat concatenates the files of the named splits, omitting duplicates.
func (l splitFiles) concat(names []string) (files []source.File) {
	if len(names) == 1 {
		return l[names[0]]
	}
	seen := map[string]bool{}
	for _, name := range names {
		files = append(files, filelist.ExcludeNames(l[name], seen)...)
		filelist.AddNames(seen, l[name])
	}
	return files
}

// SplitError reports that a dataset has several splits and none was selected. It mirrors the public
// shards.SplitError.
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
	message := fmt.Sprintf("shards: %s has the splits %q; open one of them%s with Options.Split", e.Path, names, example)
	if slices.Contains(names, allSplits) { // "all" would select only the split named "all"
		return message
	}
	return fmt.Sprintf("%s (%q reads all splits)", message, allSplits)
}

// inferSplits groups files into splits based on their paths relative to dir. If the paths do not clearly indicate
// splits, all files are assigned to "train".
func (s *search) inferSplits(ctx context.Context, files []source.File, dir string) (splitFiles, error) {
	singleSplit := splitFiles{"train": files}
	if s.Split == "" && !s.mayHaveSplits(files, dir) {
		return singleSplit, nil
	}
	relPaths, filePerSample, err := s.dataPaths(ctx, files, dir)
	if err != nil {
		return singleSplit, nil // the error is reported later, when the files are read
	}
	guess, err := s.guessSplits(ctx, files, dir, relPaths, filePerSample)
	if err != nil {
		return nil, err
	}
	if s.Split == "" && filePerSample && s.dividesOneSplit(guess, dir, relPaths) {
		return singleSplit, nil
	}
	expectsOnlyTraining := keywords[s.Split] == "train" || s.Split == "" && s.isDir
	if len(guess.names) == 0 && expectsOnlyTraining {
		if warned := s.warnCompoundSplitNames(ctx, relPaths); !warned {
			s.warnPossibleSplits(ctx, files)
		}
	}
	if s.Split != "" && s.Split != allSplits {
		s.warnDoubtfulSelection(ctx, guess, dir, relPaths, filePerSample)
		guess.rule = s.withUserSplits(guess)
	} else if use, err := s.checkGuess(ctx, guess, filePerSample); err != nil {
		return nil, err
	} else if !use {
		return singleSplit, nil
	}
	if splits := s.groupBySplit(files, dir, guess.rule, relPaths); len(splits) > 0 {
		return splits, nil
	}
	return singleSplit, nil
}

// dataPaths returns the paths, relative to dir, of the files that contain rows. filePerSample reports whether each
// file is one sample, as in an image folder. A failure to detect the format is an error only if no split is selected.
func (s *search) dataPaths(ctx context.Context, files []source.File, dir string) (relPaths []string, filePerSample bool, err error) {
	f, data, err := all.Choose(ctx, files, s.Format)
	switch {
	case err == nil:
		data = f.RowFiles(data)
	case s.Split == "":
		return nil, false, err
	default: // the splits may have different formats
		data = slices.DeleteFunc(slices.Clone(files), func(f source.File) bool { return !isData(f) })
	}
	relPaths = make([]string, len(data))
	for i, file := range data {
		relPaths[i] = strings.TrimPrefix(s.relPath(file), dir)
	}
	return relPaths, f != nil && f.Folder, nil
}

// splitGuess describes the splits inferred from the names of the data files.
type splitGuess struct {
	rule          splitRule
	isUnambiguous bool           // whether the file names clearly indicate splits
	names         []string       // the split names, sorted
	counts        map[string]int // the number of data files in each split
	unassigned    []string       // the data files that belong to no split
}

// guessSplits infers splits from relPaths, the paths of the data files relative to dir. If dir contains a
// dataset_dict.json, the splits listed there take precedence.
func (s *search) guessSplits(ctx context.Context, files []source.File, dir string, relPaths []string, filePerSample bool) (g splitGuess, err error) {
	g.rule, g.isUnambiguous = inferRule(relPaths, filePerSample)
	saved, err := s.savedSplits(ctx, dir)
	if err != nil {
		return g, err
	}
	if saved != nil {
		g.rule, g.isUnambiguous = namedDirRule(saved), true
	}
	g.counts, g.unassigned = g.rule.count(relPaths)
	g.names = slices.Sorted(maps.Keys(g.counts))
	if !filePerSample || len(g.names) != 1 {
		return g, nil
	}
	isMetadata := func(f source.File) bool { return strings.HasPrefix(s.relPath(f), dir+"metadata.") }
	if !g.isUnambiguous || g.unassigned != nil && slices.ContainsFunc(files, isMetadata) {
		g.rule, g.names = namedDirRule(nil), nil // the keyword is a class name, or a metadata file selects the samples
	}
	return g, nil
}

// checkGuess reports whether to use the inferred splits g when the user has not selected a split. It warns if the
// file names are ambiguous. It returns an error if the only split is a validation or test split and the remaining
// files belong to no split.
func (s *search) checkGuess(ctx context.Context, g splitGuess, filePerSample bool) (use bool, err error) {
	wholeDir := s.Split == "" && s.isDir
	switch {
	case len(g.names) == 0:
		return false, nil
	case !g.isUnambiguous:
		if !filePerSample && s.isDir {
			format.Warn(ctx, fmt.Sprintf("%s: all files are read together, "+
				"although some file names suggest the splits %q; "+
				"set Options.Split to one of them, or to %q to read every file", s.path, g.names, EveryFile))
		}
		return false, nil
	case wholeDir && len(g.names) == 1 && g.unassigned != nil && cmp.Or(keywords[g.names[0]], "train") != "train":
		alternative := fmt.Sprintf("to %q to read all files", EveryFile)
		if filePerSample { // EveryFile would read the split's directory as a class
			alternative = "move the other files into a directory named train"
		}
		return false, fault.Optionf("shards: dataset %s has both a %q split and files that belong to no split, such "+
			"as %s; set Options.Split to %[2]q to read only that split, or %[4]s",
			s.path, g.names[0], g.unassigned[0], alternative)
	}
	return true, nil
}

// withUserSplits extends g.rule to recognize any nonstandard split names in Options.Split, such as "holdout".
func (s *search) withUserSplits(g splitGuess) splitRule {
	r := g.rule
	for name := range strings.SplitSeq(s.Split, "+") {
		name = strings.TrimSpace(name)
		if g.counts[name] == 0 && keywords[name] == "" {
			r = wordRule(name).withFallback(r, nil)
		}
	}
	return r
}

// groupBySplit groups files into splits by applying r to their paths relative to dir. Splits that contain none of the
// data files in relPaths are omitted.
func (s *search) groupBySplit(files []source.File, dir string, r splitRule, relPaths []string) splitFiles {
	counts, _ := r.count(relPaths)
	l := splitFiles{}
	for _, f := range files {
		splits, _ := r(strings.TrimPrefix(s.relPath(f), dir))
		for _, split := range splits {
			if counts[split] == len(relPaths) { // a split with all the data files also gets their metadata files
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

// mayHaveSplits is a fast pre-check for inferSplits. It returns false if nothing in the file names suggests a split.
func (s *search) mayHaveSplits(files []source.File, dir string) bool {
	_, found := s.lookupFile(dir + "dataset_dict.json")
	for i, last := 0, ""; i < len(files) && !found; i++ {
		rel := s.relPath(files[i])
		changed := rel[max(0, filelist.CommonPrefixLen(last, rel)-3):]
		found, last = mayHaveKeyword(changed) || strings.Contains(changed, "-of-"), rel
	}
	return found
}

// warnCompoundSplitNames warns about pairs of names such as trainset.csv and testset.csv, which are not recognized as
// splits because the keyword is part of a longer word. It reports whether it warned.
func (s *search) warnCompoundSplitNames(ctx context.Context, relPaths []string) (warned bool) {
	dir, names := filelist.CommonDir(relPaths), map[string]string{}
	for _, rel := range relPaths {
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

// warnPossibleSplits warns if the file names suggest both training and held-out data. It also considers files that
// are not read, such as Pascal VOC's train.txt.
func (s *search) warnPossibleSplits(ctx context.Context, files []source.File) {
	var mixture splitname.Mixture
	for _, f := range files {
		if !mayHaveKeyword(s.relPath(f)) || !isData(f) {
			continue
		}
		if training, heldOut, found := mixture.Add(s.relPath(f)); found {
			format.Warn(ctx, fmt.Sprintf("%s: all rows are read as training data, although %s and %s suggest several splits; "+
				"move the training files into a directory named train, or set Options.Split to %q to read every file",
				s.path, training, heldOut, EveryFile))
			return
		}
	}
}

// wordRule returns a rule that assigns a file to split if its path contains the split name as a whole word. It is
// used for nonstandard names such as "holdout".
func wordRule(split string) splitRule {
	word := regexp.MustCompile(`(^|\PL)` + regexp.QuoteMeta(strings.ToValidUTF8(split, "/")) + `(\PL|$)`)
	return func(rel string) ([]string, string) {
		if split == "" || !word.MatchString(strings.TrimSuffix(rel, path.Ext(rel))) {
			return nil, ""
		}
		return []string{split}, split
	}
}

// savedSplits returns the split names that Hugging Face's DatasetDict.save_to_disk recorded in dir, or nil if dir has
// no dataset_dict.json.
func (s *search) savedSplits(ctx context.Context, dir string) ([]string, error) {
	f, ok := s.lookupFile(dir + "dataset_dict.json")
	if !ok {
		return nil, nil
	}
	var saved struct{ Splits []string }
	text, err := filelist.ReadSmall(ctx, f)
	if err == nil {
		err = json.Unmarshal(text, &saved)
	}
	if err != nil {
		return nil, fmt.Errorf("shards: %s: %w", f.Name, err)
	}
	return saved.Splits, nil
}

// selectSplits returns the files of the splits selected by Options.Split. It returns a SplitError if a directory has
// several splits and none is selected.
func (s *search) selectSplits(ctx context.Context, splits splitFiles) ([]source.File, error) {
	names := splits.names()
	if s.Split != "" && (s.Split != allSplits || splits[allSplits] != nil) {
		var chosen []string
		for name := range strings.SplitSeq(s.Split, "+") {
			split := splits.resolveName(strings.TrimSpace(name))
			if split == "" && len(splits) == 1 && isSplitDir(path.Base(s.base), name) {
				split = names[0] // the path already points to this split's directory
			}
			if split == "" {
				return nil, fault.Optionf("shards: %s has no split %q; "+
					"set Options.Split to one of %q, or combine several with +", s.path, name, names)
			}
			chosen = append(chosen, split)
		}
		return splits.concat(chosen), nil
	}
	all := splits.concat(names)
	hasMultipleSplits := slices.ContainsFunc(names, func(name string) bool { return len(splits[name]) < len(all) })
	switch {
	case s.isDir && s.Split == "" && hasMultipleSplits:
		paths := map[string]string{}
		for _, name := range names {
			key := name
			if canonical := keywords[strings.ToLower(name)]; splits.resolveName(canonical) == name {
				key = canonical
			}
			paths[key] = s.patternFor(splits[name])
		}
		return nil, &SplitError{s.path, paths}
	case s.isDir:
		return all, nil
	}
	// A pattern selects files explicitly, but a wildcard may match more than the user expects.
	mixesSplits := hasMultipleSplits && s.Split == ""
	hasWildcard := strings.ContainsAny(s.pattern, "*?[")
	if mixesSplits && hasWildcard && len(splitsInName(s.pattern)) < 2 {
		format.Warn(ctx, fmt.Sprintf("pattern %s matches multiple splits %q; "+
			"set Options.Split to one of them, or to %q if that is intended", s.path, names, allSplits))
	}
	return s.files, nil
}

// isSplitDir reports whether the directory name dir denotes split, either exactly or as a variant such as
// "val2017" for "validation".
func isSplitDir(dir, split string) bool {
	if dir == split {
		return true
	}
	return slices.Contains(splitsInName(dir), keywords[split]) && splitname.Topic(dir) == ""
}

// patternFor returns a path or glob pattern that selects files, for use in error messages. It is built from the
// shortest name prefixes that no other data file shares.
func (s *search) patternFor(files []source.File) string {
	var others, prefixes []string
	for _, f := range filelist.ExcludeNames(s.files, filelist.AddNames(nil, files)) {
		if isData(f) {
			others = append(others, s.relPath(f))
		}
	}
	hasData := slices.ContainsFunc(files, isData)
	for _, f := range files {
		if hasData && !isData(f) {
			continue
		}
		rel, n := s.relPath(f), 0
		i, _ := slices.BinarySearch(others, rel)
		for _, other := range others[max(0, i-1):min(i+1, len(others))] {
			n = max(n, filelist.CommonPrefixLen(rel, other))
		}
		if slash := strings.IndexByte(rel[n:], '/'); slash >= 0 {
			rel = rel[:n+slash]
		} else if end := strings.IndexFunc(rel[n:], func(r rune) bool { return r < unicode.MaxASCII && !unicode.IsLetter(r) }); end >= 0 {
			rel = rel[:n+max(1, end)] + "*"
		}
		prefixes = append(prefixes, rel)
	}
	prefixes = slices.Compact(prefixes)
	if len(prefixes) == 1 {
		return s.base + prefixes[0]
	}
	return s.base + "{" + strings.Join(prefixes, ",") + "}"
}
