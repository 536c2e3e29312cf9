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

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/files/splitname"
	"github.com/shardfeed/shardfeed/internal/rows/correction"
	"github.com/shardfeed/shardfeed/internal/storage/discover/filelist"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/all"
	"github.com/shardfeed/shardfeed/internal/storage/format/folder"
	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/storage/source"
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
		if p := cmp.Or(e.Splits["train"], e.Splits[names[0]]); p != e.Path && len(p) < len(e.Path)+maxSuggestion {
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
// splits, all files are assigned to "train", with a doubt if some of them may be held out.
func (s *search) inferSplits(ctx context.Context, files []source.File, dir string) (splitFiles, error) {
	singleSplit := splitFiles{"train": files}
	if s.Split == "" && !s.mayHaveSplits(files, dir) {
		return singleSplit, nil
	}
	data, err := s.findData(ctx, files, dir)
	if err != nil {
		return singleSplit, nil // the error is reported later, when the files are read
	}
	guess, err := s.guessSplits(ctx, data)
	if err != nil {
		return nil, err
	}
	// byKeywords is the division by whole keywords, wherever they occur. The rules below overrule it in special cases.
	byKeywords := func() splitFiles {
		if !s.selectsSplits() && !guess.isUnambiguous {
			return singleSplit
		}
		return s.groupBySplit(data, s.withUserSplits(guess))
	}
	if s.Split == allSplits && len(guess.names) > 0 && guess.unassigned != nil && s.hasTableLog(s.filesOfSplit(data, guess.rule, "")) {
		s.noteOtherSelection(byKeywords(), singleSplit, data, correction.UnassignedTableFiles)
		return singleSplit, nil
	}
	if better, reason, ok := s.improveGuess(guess, data); ok {
		if better.mayOmitData {
			if err := s.doubtSelection(better, data); err != nil {
				return nil, err
			}
		}
		splits := s.groupBySplit(data, s.withUserSplits(better))
		s.noteOtherSelection(byKeywords(), splits, data, reason)
		return splits, s.checkUnassigned(better, data)
	}
	if s.hasCustomSplit(guess) {
		return byKeywords(), nil
	}
	isOrdinary, err := s.hasOrdinaryKeywords(guess, data)
	switch {
	case err != nil:
		return nil, err
	case len(guess.names) > 0 && !isOrdinary:
		readsTraining := slices.Equal(s.requestedSplits(guess), []string{"train"}) && (s.isDir || s.selectsSplits())
		if data.filePerSample && mayOmitClasses(guess, data.relPaths) || readsTraining && s.omitsMostData(guess, data) {
			if err := s.doubtSelection(guess, data); err != nil {
				return nil, err
			}
		}
		return byKeywords(), s.checkUnassigned(guess, data)
	case len(guess.names) > 0 && s.selectsSplits():
		if splitDir := s.enclosingSplitDir(dir, data.relPaths); splitDir != "" {
			singleSplit = splitFiles{splitOfDir(splitDir): files}
		}
		s.noteOtherSelection(byKeywords(), singleSplit, data, correction.KeywordsInNames)
	}
	s.doubtHeldOutData(guess, data)
	return singleSplit, nil
}

// selectsSplits reports whether Options.Split names particular splits.
func (s *search) selectsSplits() bool { return s.Split != "" && s.Split != allSplits }

// dataListing describes the files of a config that are divided into splits.
type dataListing struct {
	files         []source.File // all files of the config
	dir           string        // the config's directory
	read          []source.File // the files in the detected format, including captions and metadata files
	rowFiles      []source.File // the files that contain rows
	relPaths      []string      // the paths of rowFiles, relative to dir
	filePerSample bool          // whether each file is one sample, as in an image folder
}

// findData detects which of files contain rows. A failure to detect the format is an error only if no split is selected.
func (s *search) findData(ctx context.Context, files []source.File, dir string) (dataListing, error) {
	d := dataListing{files: files, dir: dir}
	f, read, err := all.Choose(ctx, s.Notes, files, s.Format)
	switch {
	case err == nil:
		d.read, d.rowFiles, d.filePerSample = read, f.RowFiles(read), f.Folder
	case s.Split == "":
		return d, err
	default: // the splits may have different formats
		d.read = slices.DeleteFunc(slices.Clone(files), func(f source.File) bool { return !isData(f) })
		d.rowFiles = d.read
	}
	d.relPaths = make([]string, len(d.rowFiles))
	for i, file := range d.rowFiles {
		d.relPaths[i] = strings.TrimPrefix(s.relPath(file), dir)
	}
	return d, nil
}

// hasMetadata reports whether a file such as metadata.csv selects the samples of the whole config.
func (s *search) hasMetadata(d dataListing) bool {
	isMetadata := func(f source.File) bool { return strings.HasPrefix(s.relPath(f), d.dir+"metadata.") }
	return d.filePerSample && slices.ContainsFunc(d.files, isMetadata)
}

// splitGuess describes the splits inferred from the names of the data files.
type splitGuess struct {
	rule          splitRule
	isUnambiguous bool           // whether the file names clearly indicate splits
	names         []string       // the split names, sorted
	counts        map[string]int // the number of data files in each split
	unassigned    []string       // the data files that belong to no split
	mayOmitData   bool           // whether the keywords may be parts of ordinary words, so that unassigned belongs to the data too
}

// newGuess returns the division of relPaths by r, and marks it as unambiguous.
func newGuess(r splitRule, relPaths []string) splitGuess {
	g := splitGuess{rule: r, isUnambiguous: true}
	g.counts, g.unassigned = r.count(relPaths)
	g.names = slices.Sorted(maps.Keys(g.counts))
	return g
}

// guessSplits infers splits from the keywords in the paths of the data files. If the config's directory contains a
// dataset_dict.json, the splits listed there take precedence.
func (s *search) guessSplits(ctx context.Context, data dataListing) (splitGuess, error) {
	r, isUnambiguous := inferRule(data.relPaths, data.filePerSample)
	saved, err := s.savedSplits(ctx, data.dir)
	if err != nil {
		return splitGuess{}, err
	}
	if saved != nil {
		r, isUnambiguous = namedDirRule(saved), true
	}
	g := newGuess(r, data.relPaths)
	g.isUnambiguous = isUnambiguous
	if !data.filePerSample || len(g.names) != 1 {
		return g, nil
	}
	if !g.isUnambiguous || g.unassigned != nil && s.hasMetadata(data) { // the keyword is a class name, or a metadata file selects the samples
		return splitGuess{rule: namedDirRule(nil), unassigned: data.relPaths}, nil
	}
	return g, nil
}

// improveGuess finds the splits that whole keywords do not reveal. reason describes the rule that has found them. ok is
// false if there are none.
func (s *search) improveGuess(g splitGuess, data dataListing) (better splitGuess, reason correction.Correction, ok bool) {
	if better, ok := s.guessCompoundSplits(g, data.dir, data.relPaths, data.filePerSample); ok {
		return better, correction.CompoundSplits, true
	}
	if !data.filePerSample {
		return g, reason, false
	}
	if better, ok := guessSplitsBesideClasses(g, data.relPaths); ok && !s.hasMetadata(data) {
		return better, correction.SplitBesideClasses, true
	}
	return g, reason, false
}

// checkUnassigned raises a doubt if no split or the training split is selected, and g has only validation or test splits
// beside files that belong to no split.
func (s *search) checkUnassigned(g splitGuess, data dataListing) error {
	isData := func(rel string) bool { return !isCompanion(rel) }
	mayBeTraining := g.counts["train"] == 0 && s.isDir && slices.ContainsFunc(g.unassigned, isData) &&
		(keywords[s.Split] == "train" || s.Split == "" && data.filePerSample)
	if !mayBeTraining && (s.Split != "" || len(g.names) != 1 || g.unassigned == nil) {
		return nil
	}
	isHeldOut := cmp.Or(keywords[g.names[0]], "train") != "train"
	if !s.isDir { // a pattern selects the other files too
		isHoldout := func(rel string) bool { return splitname.IsHeldOut(format.TrimExt(rel)) }
		if isHeldOut && !s.pathNamesSplits(g.names) || slices.ContainsFunc(g.unassigned, isHoldout) {
			s.doubtNamedFiles(g, data)
		}
		return nil
	}
	if !isHeldOut {
		return nil
	}
	return s.doubtDivision(data, note.Doubt{
		Cause:  fmt.Sprintf("dataset %s has both a %q split and files that belong to no split, such as %s", s.path, g.names[0], g.unassigned[0]),
		Advice: fmt.Sprintf("%s; to read the split, set Options.Split to %q", s.adviseTrainingFiles(s.filesOfSplit(data, g.rule, "")), g.names[0]),
	})
}

// doubtDivision raises a doubt about whether the files of data have splits at all. Unlike other doubts, it is settled at
// once, because reading exactly these files means all of them, and not those of the selected split.
func (s *search) doubtDivision(data dataListing, doubt note.Doubt) error {
	doubt.MayBeHeldOut = true
	if s.doubt(doubt); s.Verifying {
		return nil
	}
	return s.settleDoubts(&Found{Files: data.files, Choice: s.newChoice(nil, data.files)})
}

// filesOfSplit returns the data files that r assigns to split, or to no split if split is empty.
func (s *search) filesOfSplit(data dataListing, r splitRule, split string) []source.File {
	return source.Filter(data.read, func(f *source.File) bool {
		splits, _ := r(strings.TrimPrefix(s.relPath(*f), data.dir))
		return slices.Contains(splits, split) || split == "" && len(splits) == 0
	})
}

// hasCustomSplit reports whether Options.Split contains a name such as "holdout" that g does not know.
func (s *search) hasCustomSplit(g splitGuess) bool {
	return s.selectsSplits() && slices.ContainsFunc(strings.Split(s.Split, "+"), g.isCustomName)
}

func (g splitGuess) isCustomName(name string) bool {
	name = strings.TrimSpace(name)
	return g.counts[name] == 0 && keywords[name] == ""
}

// withUserSplits extends g.rule to recognize any nonstandard split names in Options.Split, such as "holdout".
func (s *search) withUserSplits(g splitGuess) splitRule {
	r := g.rule
	for name := range strings.SplitSeq(s.Split, "+") {
		if s.selectsSplits() && g.isCustomName(name) {
			r = wordRule(strings.TrimSpace(name)).withFallback(r, nil)
		}
	}
	return r
}

// groupBySplit groups the files of a config into splits by applying r to their paths. Splits without data files are
// omitted. If none remains, all files are assigned to "train".
func (s *search) groupBySplit(data dataListing, r splitRule) splitFiles {
	files, dir, relPaths := data.files, data.dir, data.relPaths
	counts, _ := r.count(relPaths)
	if len(counts) == 0 {
		return splitFiles{"train": files}
	}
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
		changed := rel[max(0, slashpath.CommonPrefixLen(last, rel)-3):]
		found, last = mayHaveKeyword(changed) || strings.Contains(changed, "-of-") || mayNameSplitList(changed), rel
		if !found && (strings.Contains(changed, "out") || strings.Contains(changed, "Out") || strings.Contains(changed, "OUT")) {
			found = saysHoldout(rel)
		}
	}
	return found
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

// selectSplits returns the files of the splits selected by Options.Split. It returns a SplitError if a directory or
// pattern has several splits and none is selected.
func (s *search) selectSplits(splits splitFiles) ([]source.File, error) {
	names := splits.names()
	if s.Split != "" && (s.Split != allSplits || splits[allSplits] != nil) {
		var chosen []string
		for name := range strings.SplitSeq(s.Split, "+") {
			split := splits.resolveName(strings.TrimSpace(name))
			if split == "" && len(splits) == 1 && isSplitDir(path.Base(s.base), name) {
				split = names[0] // the path already points to this split's directory
			}
			if split == "" {
				return nil, s.unknownSplitError(name, names)
			}
			chosen = append(chosen, split)
		}
		return splits.concat(chosen), nil
	}
	all := splits.concat(names)
	hasMultipleSplits := slices.ContainsFunc(names, func(name string) bool { return len(splits[name]) < len(all) })
	switch {
	case s.Split == "" && hasMultipleSplits && !s.pathNamesSplits(names):
		paths := map[string]string{}
		sharesMetadata := !folder.HasMetadata(all) && folder.HasMetadata(s.files) && format.MainMediaType(all) != nil
		for _, name := range names {
			key := name
			if canonical := keywords[strings.ToLower(name)]; splits.resolveName(canonical) == name {
				key = canonical
			}
			if paths[key] = s.path; !sharesMetadata { // the split's own path would lose its labels
				paths[key] = s.patternFor(splits[name])
			}
		}
		return nil, &SplitError{s.path, paths}
	case s.isDir:
		return all, nil
	}
	return s.files, nil
}

// unknownSplitError returns the error for a split name that is not among the dataset's splits.
func (s *search) unknownSplitError(name string, splits []string) error {
	return fault.Optionf("shards: %s has no split %q; set Options.Split to one of %q, or combine several with +; if a column names the splits, %s",
		s.path, name, splits, splitColumnAdvice)
}

// pathNamesSplits reports whether the dataset's path asks for each of splits, because it lists every file or mentions
// each split, as {train,val}/*.csv does.
func (s *search) pathNamesSplits(splits []string) bool {
	if s.isDir || s.isExplicitFileList() {
		return !s.isDir
	}
	slots := splitname.Slots(s.pattern)
	return !slices.ContainsFunc(splits, func(split string) bool {
		isMentioned := func(slot splitname.Slot) bool { return slices.Contains(splitsInName(split), slot.Split()) }
		return !strings.Contains(s.pattern, split) && !slices.ContainsFunc(slots, isMentioned)
	})
}

// isSplitDir reports whether the directory name dir denotes split, either exactly or as a variant such as
// "val2017" for "validation".
func isSplitDir(dir, split string) bool {
	isVariant := slices.Contains(splitsInName(dir), keywords[split]) && splitname.Topic(dir) == ""
	return dir == split || isVariant || keywords[split] != "" && splitname.Denoted(dir) == keywords[split]
}
