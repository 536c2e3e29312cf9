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

	"github.com/shardfeed/shardfeed/internal/fault"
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
			example = fmt.Sprintf(", such as '%s', or choose", p)
		}
	}
	return fmt.Sprintf("shards: %s has the splits %q: open one of them%s with Options.Split (%q reads every file)", e.Path, names, example, EveryFile)
}

// infer finds the splits of the files below a directory by their names.
func (s *search) infer(ctx context.Context, files []source.File, dir string) (splitFiles, error) {
	whole := splitFiles{"train": files}
	if s.Split == "" && !s.mayHaveSplits(files, dir) {
		return whole, nil
	}
	f, data, err := all.Choose(ctx, files, s.Format)
	if err != nil && s.Split == "" {
		return whole, nil // reading them reports it
	} else if err != nil { // each split may have its own format
		data = slices.DeleteFunc(slices.Clone(files), func(f source.File) bool { return !isData(f) })
	} else {
		data = f.RowFiles(data)
	}
	rels, samples := make([]string, len(data)), f != nil && f.Folder
	for i, f := range data {
		rels[i] = strings.TrimPrefix(s.rel(f), dir)
	}
	r, clear := ruleOf(rels, samples)
	if saved, err := s.savedSplits(ctx, dir); err != nil {
		return nil, err
	} else if saved != nil {
		r, clear = byFolder(saved), true
	}
	counts, others := r.count(rels)
	names := slices.Sorted(maps.Keys(counts))
	if samples && len(names) == 1 && (!clear || others != nil && slices.ContainsFunc(files, func(f source.File) bool { return strings.HasPrefix(s.rel(f), dir+"metadata.") })) {
		r, names = byFolder(nil), nil // a class, or the metadata says which files are samples
	}
	chosen := s.Split != "" && s.Split != allSplits
	if len(names) == 0 && s.Split == "" && s.dir {
		s.warnOfCompounds(ctx, rels)
	}
	switch {
	case len(names) == 0 && !chosen:
		return whole, nil
	case len(names) > 0 && !clear && !chosen:
		if !samples && s.dir {
			format.Warn(ctx, fmt.Sprintf("%s: all files are read together, though some names suggest the splits %q: set Options.Split to one of them, or to %q", s.path, names, EveryFile))
		}
		return whole, nil
	case s.Split == "" && s.dir && len(names) == 1 && others != nil && cmp.Or(keywords[names[0]], "train") != "train":
		return nil, fault.Optionf("shards: %s has the split %q, and files of no split, such as %s: name the files to read, or set Options.Split to %[2]q (%[4]q reads every file)", s.path, names[0], others[0], EveryFile)
	}
	for name := range strings.SplitSeq(s.Split, "+") {
		if name = strings.TrimSpace(name); chosen && counts[name] == 0 && keywords[name] == "" {
			r = byWord(name).or(r, nil)
		}
	}
	counts, _ = r.count(rels)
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
	if len(l) == 0 {
		return whole, nil
	}
	return l, nil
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
func (s *search) warnOfCompounds(ctx context.Context, rels []string) {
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
				format.Warn(ctx, fmt.Sprintf("%s: %s and %s are read together, though they may be splits: open one of them, or set Options.Split to %q", s.path, names[name], other, EveryFile))
				return
			}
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
				return nil, fault.Optionf("shards: %s has no split %q: set Options.Split to one of %q, or join several with +", s.path, name, names)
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
		format.Warn(ctx, fmt.Sprintf("%s joins the splits %q: set Options.Split to one of them, or to %q if that is intended", s.path, names, allSplits))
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
