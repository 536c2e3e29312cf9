package discover

import (
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/base/lazy"
	"github.com/shardfeed/shardfeed/internal/files/splitname"
	"github.com/shardfeed/shardfeed/shards/internal/format"
)

var keywords = splitname.Keywords

// mayHaveKeyword quickly rules out most names without a keyword.
func mayHaveKeyword(name string) bool {
	last := uint32(0) // three letters, in lower case
	for i := range len(name) {
		switch last = last&0xffff<<8 | uint32(name[i]|0x20); last {
		case 't'<<16 | 'r'<<8 | 'a', 'v'<<16 | 'a'<<8 | 'l', 'd'<<16 | 'e'<<8 | 'v', 't'<<16 | 'e'<<8 | 's', 't'<<16 | '1'<<8 | '0':
			return true
		}
	}
	return false
}

// splitsOf returns the splits that one element of a path names.
func splitsOf(name string) (splits []string) {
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

// splitRule returns the splits of a file, and the element of its path that names them.
type splitRule func(rel string) (splits []string, element string)

// byDirectory returns the rule for train/0.csv. The outermost directory with a keyword decides.
func byDirectory() splitRule {
	type element struct {
		name   string
		splits []string
	}
	outermost := format.ByDir(func(dir string) element {
		for name := range strings.SplitSeq(dir, "/") {
			if splits := splitsOf(name); splits != nil {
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

// byName is the rule for train.csv.
func byName(rel string) ([]string, string) {
	name := path.Base(rel)
	return splitsOf(name), name
}

var shardName = lazy.Regexp(`^([\pL\w]+(?:\.[\pL\w]+)*)-\d{5}-of-\d{5}[^/]*\.[^/]*$`)

// byShard returns the rule for any_name-00000-of-00001.csv in a directory.
func byShard(dir string) splitRule {
	return func(rel string) ([]string, string) {
		if name, ok := strings.CutPrefix(rel, dir); ok && strings.Contains(name, "-of-") {
			if m := shardName().FindStringSubmatch(name); m != nil {
				return m[1:], name
			}
		}
		return nil, ""
	}
}

// byFolder returns the rule for directories that have the names of their splits.
func byFolder(names []string) splitRule {
	return func(rel string) ([]string, string) {
		if name, _, ok := strings.Cut(rel, "/"); ok && slices.Contains(names, name) {
			return []string{name}, name
		}
		return nil, ""
	}
}

// below returns the rule applied to the paths below a directory.
func (r splitRule) below(dir string) splitRule {
	return func(rel string) ([]string, string) {
		if rest, ok := strings.CutPrefix(rel, dir); ok {
			return r(rest)
		}
		return nil, ""
	}
}

// or returns the rule that tries other for the files without a split. Those never join the
// splits in taken.
func (r splitRule) or(other splitRule, taken map[string]int) splitRule {
	return func(rel string) ([]string, string) {
		if splits, element := r(rel); len(splits) > 0 {
			return splits, element
		}
		splits, element := other(rel)
		return slices.DeleteFunc(splits, func(s string) bool { return taken[s] > 0 }), element
	}
}

// count returns the number of files in each split, and the files without one.
func (r splitRule) count(rels []string) (counts map[string]int, others []string) {
	counts = map[string]int{}
	if len(rels) > 0 && !r.matches(rels) {
		return counts, rels
	}
	for _, rel := range rels {
		splits, _ := r(rel)
		for _, split := range splits {
			counts[split]++
		}
		if len(splits) == 0 {
			others = append(others, rel)
		}
	}
	return counts, others
}

// matches reports whether any file has a split.
func (r splitRule) matches(rels []string) bool {
	return slices.ContainsFunc(rels, func(rel string) bool {
		splits, _ := r(rel)
		return len(splits) > 0
	})
}

// divides reports whether every file has a split, and not all have the same.
func (r splitRule) divides(rels []string) bool {
	if splits, _ := r(rels[0]); len(splits) == 0 {
		return false
	}
	counts, others := r.count(rels)
	return others == nil && len(counts) > 1 && slices.Min(slices.Collect(maps.Values(counts))) < len(rels)
}

// ruleOf returns the rule for some data files. It also reports whether the names are clearly
// meant as splits. samples says that each file is one sample.
func ruleOf(rels []string, samples bool) (r splitRule, clear bool) {
	if r = byShard("data/"); r.matches(rels) {
		return r, true
	}
	if dir := commonDir(rels); dir != "" { // training_data/ may have train.csv and test.csv
		for _, r := range []splitRule{byDirectory(), byName} {
			if r.below(dir).divides(rels) {
				return r.below(dir), true
			}
		}
	}
	r = byDirectory()
	switch counts, _ := r.count(rels); {
	case len(counts) == 0:
		r = byName
		i := slices.IndexFunc(rels, func(rel string) bool {
			return splitsOf(path.Base(rel)) != nil && shardName().MatchString(path.Base(rel))
		})
		if i >= 0 { // unsupervised-00000-of-00001.parquet beside train-00000-of-00001.parquet
			dir, _ := path.Split(rels[i])
			return r.or(byShard(dir), nil), true
		}
	case !samples:
		r = r.or(byName, counts)
	}
	return r, r.clear(rels, samples)
}

// fillers are words that say nothing about the content of a file.
var fillers = strings.Fields("batch chunk data dataset image images of part set shard split")

// topic returns the words of a name without its extension, keywords and fillers.
func topic(name string) string {
	name, _, _ = strings.Cut(name, ".")
	return strings.Join(slices.DeleteFunc(splitname.Words(name), func(w string) bool { return keywords[w] != "" || slices.Contains(fillers, w) }), " ")
}

// clear reports whether the keywords in some names mean splits. If some names have no keyword,
// they may mean a train station or a blood test.
func (r splitRule) clear(rels []string, samples bool) bool {
	_, others := r.count(rels)
	if others == nil || len(others) == len(rels) {
		return others == nil
	}
	topics := map[string]string{} // the split of each; "" for the files without one
	for _, rel := range others {
		topics[topic(path.Base(rel))] = ""
	}
	var plain, pair, flat bool
	for _, rel := range rels {
		splits, element := r(rel)
		if len(splits) == 0 {
			continue
		}
		isFile, about := element == path.Base(rel), topic(element)
		if samples && isFile && 2*len(others) > len(rels) {
			return false
		}
		before, seen := topics[about]
		topics[about] = splits[0]
		pair = pair || before != "" && before != splits[0]
		plain = plain || (about == "" || seen && before == "") && !(isFile && (samples || path.Ext(rel) == ".npy")) // these name columns
		flat = flat || path.Base(path.Dir(rel)) == element
	}
	if !samples || pair {
		return plain || pair
	}
	// In bus/ and train/, train is a class.
	folders := map[string]bool{}
	for _, rel := range others {
		if name, _, ok := strings.Cut(rel, "/"); ok {
			folders[name] = true
		}
	}
	return plain && (len(folders) == 0 || len(folders) == 1 && !flat)
}

// commonDir returns the deepest directory that has all paths. It is "" or ends in a slash.
func commonDir(paths []string) (dir string) {
	for i, p := range paths {
		if i > 0 && strings.HasPrefix(p, dir) {
			continue
		} else if i > 0 {
			p = p[:commonLength(dir, p)]
		}
		dir, _ = path.Split(p)
	}
	return dir
}

func commonLength(a, b string) (n int) {
	for n+8 <= min(len(a), len(b)) && a[n:][:8] == b[n:][:8] {
		n += 8
	}
	for n < min(len(a), len(b)) && a[n] == b[n] {
		n++
	}
	return n
}
