package discover

import (
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/base/lazy"
	"github.com/shardfeed/shardfeed/internal/encoding/stabletext"
	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/files/splitname"
	"github.com/shardfeed/shardfeed/internal/storage/format"
)

var keywords = splitname.Keywords

// mayHaveKeyword is a fast pre-check for a split keyword, such as "train" or "test", in name. It may return false
// positives.
func mayHaveKeyword(name string) bool {
	last := uint32(0) // the last three bytes, in lower case
	for i := range len(name) {
		switch last = last&0xffff<<8 | uint32(name[i]|0x20); last {
		case 't'<<16 | 'r'<<8 | 'a', 'v'<<16 | 'a'<<8 | 'l', 'd'<<16 | 'e'<<8 | 'v', 't'<<16 | 'e'<<8 | 's', 't'<<16 | '1'<<8 | '0':
			return true
		}
	}
	return false
}

// splitsInName returns the splits indicated by keywords in a file or directory name. For example, "val2017" indicates
// "validation".
func splitsInName(name string) (splits []string) {
	if !mayHaveKeyword(name) {
		return nil
	}
	for _, word := range splitname.Words(name) {
		if split := keywords[word]; split != "" && !slices.Contains(splits, split) {
			splits = append(splits, split)
		}
	}
	return splits
}

// splitRule maps a file's relative path to the splits that the file belongs to. It also returns the path element that
// determined the splits.
type splitRule func(rel string) (splits []string, element string)

// dirKeywordRule returns a rule that takes the split from a directory name, as in train/0.csv. It uses the outermost
// directory that contains a split keyword.
func dirKeywordRule() splitRule {
	type element struct {
		name   string
		splits []string
	}
	outermost := format.MemoizeByDir(func(dir string) element {
		for name := range strings.SplitSeq(dir, "/") {
			if splits := splitsInName(name); splits != nil {
				return element{name, splits}
			}
		}
		return element{}
	})
	return func(rel string) ([]string, string) {
		e := outermost(rel)
		return e.splits, e.name
	}
}

// fileNameRule is a splitRule that takes the split from a keyword in the file name, as in train.csv.
func fileNameRule(rel string) ([]string, string) {
	name := path.Base(rel)
	return splitsInName(name), name
}

var shardName = lazy.Regexp(`^([\pL\w]+(?:\.[\pL\w]+)*)-\d{5}-of-\d{5}[^/]*\.[^/]*$`)

// shardPrefixRule returns a rule for files in dir that are named like SPLIT-00000-of-00001.csv, where SPLIT can be
// any split name.
func shardPrefixRule(dir string) splitRule {
	return func(rel string) ([]string, string) {
		if name, ok := strings.CutPrefix(rel, dir); ok && strings.Contains(name, "-of-") {
			if m := shardName().FindStringSubmatch(stabletext.Mask(name)); m != nil {
				return m[1:], name
			}
		}
		return nil, ""
	}
}

// namedDirRule returns a rule that uses a file's top-level directory as its split, provided that the directory is in
// names.
func namedDirRule(names []string) splitRule {
	return func(rel string) ([]string, string) {
		if name, _, ok := strings.Cut(rel, "/"); ok && slices.Contains(names, name) {
			return []string{name}, name
		}
		return nil, ""
	}
}

// relativeTo returns a rule that strips the prefix dir from each path and then applies r. Paths outside dir belong to
// no split.
func (r splitRule) relativeTo(dir string) splitRule {
	return func(rel string) ([]string, string) {
		if rest, ok := strings.CutPrefix(rel, dir); ok {
			return r(rest)
		}
		return nil, ""
	}
}

// withFallback returns a rule that applies r first, and fallback if r finds no split. The fallback never assigns a
// file to a split that has a positive count in reserved.
func (r splitRule) withFallback(fallback splitRule, reserved map[string]int) splitRule {
	return func(rel string) ([]string, string) {
		if splits, element := r(rel); len(splits) > 0 {
			return splits, element
		}
		splits, element := fallback(rel)
		return slices.DeleteFunc(splits, func(s string) bool { return reserved[s] > 0 }), element
	}
}

// count applies r to relPaths. It returns the number of files in each split, and the paths that belong to no split.
func (r splitRule) count(relPaths []string) (counts map[string]int, unassigned []string) {
	counts = map[string]int{}
	if len(relPaths) > 0 && !r.matchesAny(relPaths) {
		return counts, relPaths
	}
	for _, rel := range relPaths {
		splits, _ := r(rel)
		for _, split := range splits {
			counts[split]++
		}
		if len(splits) == 0 {
			unassigned = append(unassigned, rel)
		}
	}
	return counts, unassigned
}

// matchesAny reports whether r assigns at least one of relPaths to a split.
func (r splitRule) matchesAny(relPaths []string) bool {
	return slices.ContainsFunc(relPaths, func(rel string) bool {
		splits, _ := r(rel)
		return len(splits) > 0
	})
}

// partitions reports whether r assigns every path to a split and yields at least two splits with different files.
func (r splitRule) partitions(relPaths []string) bool {
	if splits, _ := r(relPaths[0]); len(splits) == 0 {
		return false
	}
	counts, unassigned := r.count(relPaths)
	return unassigned == nil && len(counts) > 1 && slices.Min(slices.Collect(maps.Values(counts))) < len(relPaths)
}

// inferRule chooses the rule that assigns the data files in relPaths to splits. unambiguous reports whether the names
// clearly indicate splits. filePerSample must be true if each file is one sample, as in an image folder.
func inferRule(relPaths []string, filePerSample bool) (r splitRule, unambiguous bool) {
	r = shardPrefixRule("data/")
	if r.matchesAny(relPaths) {
		return r, true
	}
	if dir := slashpath.CommonDir(relPaths); dir != "" { // training_data/ may contain train.csv and test.csv
		for _, r := range []splitRule{dirKeywordRule(), fileNameRule} {
			if r.relativeTo(dir).partitions(relPaths) {
				return r.relativeTo(dir), true
			}
		}
	}
	r = dirKeywordRule()
	switch counts, _ := r.count(relPaths); {
	case len(counts) == 0:
		r = fileNameRule
		i := slices.IndexFunc(relPaths, func(rel string) bool {
			return splitsInName(path.Base(rel)) != nil && shardName().MatchString(stabletext.Mask(path.Base(rel)))
		})
		if i >= 0 { // unsupervised-00000-of-00001.parquet next to train-00000-of-00001.parquet is a split too
			dir, _ := path.Split(relPaths[i])
			return r.withFallback(shardPrefixRule(dir), nil), true
		}
	case !filePerSample:
		r = r.withFallback(fileNameRule, counts)
	}
	return r, r.isUnambiguous(relPaths, filePerSample)
}

// isUnambiguous reports whether the split keywords that r finds in relPaths really indicate splits. When only some
// paths contain a keyword, it may be an ordinary word, as in "train_station" or "blood_test".
func (r splitRule) isUnambiguous(relPaths []string, filePerSample bool) bool {
	_, unassigned := r.count(relPaths)
	if unassigned == nil || len(unassigned) == len(relPaths) {
		return unassigned == nil
	}
	topics := map[string]string{} // maps each topic to its split, or to "" for files with no split
	for _, rel := range unassigned {
		topics[splitname.Topic(path.Base(rel))] = ""
	}
	var hasPlainKeyword, hasSplitPair, hasFlatSplitDir bool
	for _, rel := range relPaths {
		splits, element := r(rel)
		if len(splits) == 0 {
			continue
		}
		isFile, fileTopic := element == path.Base(rel), splitname.Topic(element)
		if filePerSample && isFile && 2*len(unassigned) > len(relPaths) {
			return false
		}
		previousSplit, seen := topics[fileTopic]
		topics[fileTopic] = splits[0]
		hasSplitPair = hasSplitPair || previousSplit != "" && previousSplit != splits[0]
		// These file names denote columns.
		hasPlainKeyword = hasPlainKeyword || (fileTopic == "" || seen && previousSplit == "") && !(isFile && (filePerSample || path.Ext(rel) == ".npy"))
		hasFlatSplitDir = hasFlatSplitDir || path.Base(path.Dir(rel)) == element
	}
	if !filePerSample || hasSplitPair {
		return hasPlainKeyword || hasSplitPair
	}
	// If train/ is next to a directory such as bus/, it is a class name.
	folders := map[string]bool{}
	for _, rel := range unassigned {
		if name, _, ok := strings.Cut(rel, "/"); ok {
			folders[name] = true
		}
	}
	return hasPlainKeyword && (len(folders) == 0 || len(folders) == 1 && !hasFlatSplitDir)
}
