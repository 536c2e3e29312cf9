package discover

import (
	"cmp"
	"fmt"
	"maps"
	"path"
	"slices"
	"strconv"
	"strings"
	"sync"
	"unicode"

	"github.com/shardfeed/shardfeed/internal/base/lazy"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// numberedShard is a file with a name such as data/train-00001-of-00005.parquet.
type numberedShard struct {
	*source.File
	number, total int
	// Byte offsets of the shard number and the total within File.Name.
	numberBegin, numberEnd, totalEnd int
}

// parseShard extracts the shard number and total from a file name such as train-00001-of-00005.parquet. ok is false
// if the base name does not have that form.
func parseShard(f *source.File) (_ numberedShard, ok bool) {
	const separators = "-_."
	name := f.Name
	base := strings.LastIndexByte(name, '/') + 1
	for of := len(name) - len("of0"); of > base; of-- {
		if name[of] != 'o' || name[of+1] != 'f' {
			continue
		}
		numberEnd, totalBegin := of, of+len("of")
		if strings.IndexByte(separators, name[numberEnd-1]) >= 0 {
			numberEnd--
		}
		if strings.IndexByte(separators, name[totalBegin]) >= 0 {
			totalBegin++
		}
		numberBegin, totalEnd := numberEnd, totalBegin
		for numberBegin > base && isDigit(name[numberBegin-1]) {
			numberBegin--
		}
		for totalEnd < len(name) && isDigit(name[totalEnd]) {
			totalEnd++
		}
		if numberBegin == numberEnd || totalEnd == totalBegin {
			continue
		}
		number, numberErr := strconv.Atoi(name[numberBegin:numberEnd])
		total, totalErr := strconv.Atoi(name[totalBegin:totalEnd])
		isWithinWord := totalBegin == of+len("of") && totalEnd < len(name) && unicode.IsLetter(rune(name[totalEnd]))
		isYear := looksLikeYear(total) && numberEnd-numberBegin != totalEnd-totalBegin // as in week_01_of_2024
		isSelection := name[numberBegin] != '0' && selectionWord().MatchString(name[base:numberBegin])
		plausible := total > 0 && total <= maxShards && !isWithinWord && !isYear && !isSelection
		return numberedShard{f, number, total, numberBegin, numberEnd, totalEnd}, plausible && cmp.Or(numberErr, totalErr) == nil
	}
	return numberedShard{}, false
}

// selectionWord matches the text before a number that counts rows or folds instead of shards, as in top_10_of_500.csv.
var selectionWord = lazy.Regexp(`(?i)(^|[^a-z])(top|best|first|last|sample|subset|fold)[-_. ]?$`)

// maxShards is the largest number in a file name that is accepted as a shard count.
const maxShards = 1_000_000

// looksLikeYear reports whether total is more likely a year than a shard count. 2000 and 2048 are excluded because
// they are common shard counts.
func looksLikeYear(total int) bool { return total > 1900 && total < 2048 && total != 2000 }

// isCompact reports whether the file name has no separators around "of", as in part1of5. A randomly generated name
// can have that form by chance.
func (n numberedShard) isCompact() bool {
	return strings.HasPrefix(n.Name[n.numberEnd:], "of") && isDigit(n.Name[n.numberEnd+len("of")])
}

// prefix returns the part of the path that precedes the shard number.
func (n numberedShard) prefix() string { return n.Name[:n.numberBegin] }

// suffix returns the part of the file name that follows the shard count, such as ".parquet".
func (n numberedShard) suffix() string { return n.Name[n.totalEnd:] }

// pathWithNumber returns n's path with its shard number replaced by number.
func (n numberedShard) pathWithNumber(number int) string {
	return fmt.Sprintf("%s%0*d%s", n.prefix(), n.numberEnd-n.numberBegin, number, n.Name[n.numberEnd:])
}

// pattern returns a glob pattern that matches all shards with the same prefix and shard count as n.
func (n numberedShard) pattern() string {
	ending := fullExt(n.suffix())
	if ending != n.suffix() {
		ending = "*" + ending
	}
	return n.prefix() + "*" + n.Name[n.numberEnd:n.totalEnd] + ending
}

// hashSuffix matches the fingerprint that older versions of Hugging Face datasets append to each shard name.
var hashSuffix = lazy.Regexp(`^[-_]([0-9a-f]{16,}|[0-9a-f]{3,}[a-f][0-9a-f]*|[0-9a-f]*[a-f][0-9a-f]{3,})$`)

// copySuffix matches the suffixes that browsers and file managers append to the name of a duplicate file, such as "
// (1)".
var copySuffix = lazy.Regexp(`( ?\(\d+\)| copy( \d+)?| - Copy)$`)

// label returns the text between the shard count and the extension, such as "_en" in train-0-of-2_en.csv. It
// distinguishes shard sequences that share a prefix. Hashes and copy suffixes such as " (1)" are ignored.
func (n numberedShard) label() string {
	label := fileStem(n.suffix())
	if label == "" {
		return ""
	}
	label = copySuffix().ReplaceAllString(label, "")
	if hashSuffix().MatchString(label) {
		return ""
	}
	return label
}

// shardSeries is a list of numbered shards whose paths are identical up to the shard number.
type shardSeries []numberedShard

// findSeries groups the numbered shards in files by path prefix. The groups are returned in order of first
// appearance.
func findSeries(files []source.File) (found []shardSeries) {
	var shards shardSeries
	for i := range files {
		if shard, ok := parseShard(&files[i]); ok {
			if shards == nil {
				shards = make(shardSeries, 0, len(files)-i)
			}
			shards = append(shards, shard)
		}
	}
	positions := map[string]int{}
	for len(shards) > 0 { // shards in a series are usually adjacent, so a subslice avoids a copy
		prefix, n := shards[0].prefix(), 1
		for n < len(shards) && shards[n].prefix() == prefix {
			n++
		}
		if i, ok := positions[prefix]; ok {
			found[i] = append(found[i], shards[:n]...)
		} else {
			positions[prefix] = len(found)
			found = append(found, shards[:n:n])
		}
		shards = shards[n:]
	}
	return found
}

// groupShards groups shards by key, and returns the groups sorted by key.
func groupShards[K cmp.Ordered](shards shardSeries, key func(numberedShard) K) (groups []shardSeries) {
	byKey := map[K]shardSeries{}
	for _, shard := range shards {
		k := key(shard)
		byKey[k] = append(byKey[k], shard)
	}
	for _, k := range slices.Sorted(maps.Keys(byKey)) {
		groups = append(groups, byKey[k])
	}
	return groups
}

func (shards shardSeries) groupByTotal() []shardSeries {
	return groupShards(shards, func(n numberedShard) int { return n.total })
}

// isComplete reports whether the shards agree on the shard count, and every shard number occurs exactly once.
// Numbering may start at 0 or 1.
func (shards shardSeries) isComplete() bool {
	total := len(shards)
	seen := make([]bool, total+1)
	for _, shard := range shards {
		if shard.total != total || shard.number > total {
			return false
		}
		if seen[shard.number] {
			return false
		}
		seen[shard.number] = true
	}
	return !seen[0] || !seen[total]
}

// A numberingFault is a sign that numbered shards are missing, or are left over from another export.
type numberingFault struct {
	subject          string // a pattern that matches the shards
	evidence, advice string
	isGap            bool // whether shards are missing, rather than stale
}

// findStale returns a fault if the file names show that the shards come from more than one export of the dataset, for
// example because a shard number occurs twice. Otherwise it returns nil. All shards must have the same label.
func (shards shardSeries) findStale() *numberingFault {
	stale := func(subject, evidence, advice string) *numberingFault {
		return &numberingFault{subject: subject, evidence: evidence, advice: advice}
	}
	if exports := shards.groupByTotal(); len(exports) > 1 {
		var counts []string
		for _, export := range exports[:min(len(exports), maxListed)] {
			counts = append(counts, fmt.Sprintf("%d matching '%s'", len(export), export[0].pattern()))
		}
		evidence := fmt.Sprintf("the shard file names indicate %d different totals (%s)",
			len(exports), strings.Join(counts, ", "))
		return stale(shards[0].prefix()+"*", evidence, "remove the files of the older export, or open one of these patterns")
	}
	const advice = "remove the files that do not belong to the latest export"
	subject, total := shards[0].pattern(), shards[0].total
	names := map[int]string{}
	for _, shard := range shards {
		name := path.Base(shard.Name)
		if other, ok := names[shard.number]; ok {
			return stale(subject, fmt.Sprintf("%s and %s have the same shard number", other, name), advice)
		}
		if shard.number > total {
			return stale(subject, fmt.Sprintf("the shard number of %s exceeds the total of %d shards", name, total), advice)
		}
		names[shard.number] = name
	}
	if names[0] != "" && names[total] != "" {
		return stale(subject, fmt.Sprintf("both %s and %s exist, "+
			"but a series of %d shards cannot include both shard numbers", names[0], names[total], total), advice)
	}
	return nil
}

// numberingCheck detects missing and stale shards from file names such as train-00001-of-00005.
type numberingCheck struct {
	// pools returns the shards of incomplete series from all splits and directories, grouped by poolKey.
	pools func() map[poolKey]shardSeries
	// matcherFor returns a matcher for the file names that would be selected along with sibling if they existed. It
	// returns nil if the user specified sibling by its exact name.
	matcherFor func(sibling *source.File) matcher
}

// poolKey identifies a series of numbered shards regardless of directory, because one series may span several
// directories.
type poolKey struct {
	basePrefix, ext string
	total           int
}

func (n numberedShard) poolKey() poolKey {
	_, basePrefix := path.Split(n.prefix())
	return poolKey{basePrefix, format.Ext(trimCompressionExt(n.suffix())), n.total}
}

func newNumberingCheck(listed []source.File, matcherFor func(*source.File) matcher) numberingCheck {
	pools := sync.OnceValue(func() map[poolKey]shardSeries {
		pools := map[poolKey]shardSeries{}
		for _, shards := range findSeries(listed) {
			for _, shard := range shards {
				key := shard.poolKey()
				pools[key] = append(pools[key], shard)
			}
		}
		for key, pool := range pools { // a series that is already complete cannot fill gaps in another
			pools[key] = slices.Concat(slices.DeleteFunc(groupShards(pool, numberedShard.prefix), shardSeries.isComplete)...)
		}
		return pools
	})
	return numberingCheck{pools, matcherFor}
}

// faults returns the signs of missing or stale shards among the selected files.
func (c numberingCheck) faults(f *format.Format, selected []source.File) []*numberingFault {
	if f.HasManifest {
		return nil
	}
	if f.Folder { // page-1-of-3.png is a sample, not a shard
		selected = format.FilterByName(selected, func(name string) bool { return strings.HasSuffix(name, ".zip") })
	}
	var faults []*numberingFault
	for _, shards := range slices.DeleteFunc(findSeries(f.RowFiles(selected)), shardSeries.isComplete) {
		if len(shards) == 1 && shards[0].isCompact() {
			continue
		}
		for _, labeled := range groupShards(shards, numberedShard.label) {
			faults = append(faults, labeled.findStale())
		}
		for _, export := range shards.groupByTotal() { // ignore labels here, because each shard may have a different one
			faults = append(faults, c.findGap(export))
		}
	}
	return slices.DeleteFunc(faults, func(fault *numberingFault) bool { return fault == nil })
}

// maxListed is the maximum number of shard numbers, patterns or file names shown in a message.
const maxListed = 5

// findGap returns a fault if the series is missing shards that the user's path would have selected, or nil
// otherwise. All shards must have the same total in their names.
func (c numberingCheck) findGap(shards shardSeries) *numberingFault {
	model := shards[0]
	selects := c.matcherFor(model.File)
	if selects == nil {
		return nil
	}
	present := map[int]bool{}
	for _, shard := range shards {
		present[shard.number] = true
	}
	first := 0
	if present[model.total] && !present[0] {
		first = 1
	}
	// If neither shard 0 nor shard number total exists, the numbering could start at 0 or 1, so either may be the
	// missing one. A pattern that excludes either of them may do so on purpose.
	startUnknown := !present[0] && !present[model.total]
	var missing []string
	for number := first; number < first+model.total && len(missing) <= maxListed; number++ {
		if present[number] || !selects(model.pathWithNumber(number)) {
			continue
		}
		if number > 0 || !startUnknown {
			missing = append(missing, strconv.Itoa(number))
		} else if selects(model.pathWithNumber(model.total)) {
			missing = append(missing, fmt.Sprintf("0 (or %d if they start at 1)", model.total))
		}
	}
	if missing == nil || c.isCompleteAcrossDirs(model) {
		return nil
	}
	if len(missing) > maxListed {
		missing[maxListed] = "and more"
	}
	evidence := fmt.Sprintf("only %d of %d shards were found, and these numbers are missing: %s", len(present), model.total, strings.Join(missing, ", "))
	return &numberingFault{model.pattern(), evidence, "download or copy the missing files", true}
}

// isCompleteAcrossDirs reports whether the series that shard belongs to is complete once the files in other splits
// and directories are included.
func (c numberingCheck) isCompleteAcrossDirs(shard numberedShard) bool {
	pool := c.pools()[shard.poolKey()]
	return len(pool) == 0 || len(pool) == shard.total && pool.isComplete() // a pool is empty if all its series were complete
}

// checkNumbering raises a doubt for each sign of missing or stale shards among the selected files of config c.
func (s *search) checkNumbering(c config, f *format.Format, selected []source.File) {
	inPath := sync.OnceValue(s.pathMatchers)
	inCard := sync.OnceValue(c.splitMatchers)
	matcherFor := func(sibling *source.File) matcher {
		switch {
		case sibling.Root == sibling.Name: // the path names files, not their directory
			return combineMatchers(inPath(), trimRoot, sibling.Name)
		case c.splits != nil:
			return combineMatchers(inCard(), func(name string) string { return s.relPath(source.File{Name: name}) }, sibling.Name)
		}
		return func(string) bool { return true }
	}
	faults := newNumberingCheck(s.files, matcherFor).faults(f, selected)
	// If the same selection was opened before, the snapshot tells which files are gone, and a stream may skip them.
	isReopened := s.recorder != nil && s.recorder.previous != nil && s.recorder.previous.Choice == hashSelection(s.Options)
	for _, fault := range faults {
		if !fault.isGap {
			s.doubt(note.Doubt{Cause: fault.subject + ": shards are stale or repeated: " + fault.evidence, Advice: fault.advice})
		} else if !isReopened {
			s.doubt(note.Doubt{Cause: fault.subject + ": the dataset is incomplete: " + fault.evidence, Advice: fault.advice})
		}
	}
}

// matcher reports whether a file name is selected.
type matcher = func(name string) bool

// combineMatchers returns the union of the matchers that accept sibling, or nil if none does. Each name is passed
// through normalize before it is matched.
func combineMatchers(matchers []matcher, normalize func(name string) string, sibling string) matcher {
	sibling = normalize(sibling)
	relevant := slices.DeleteFunc(slices.Clone(matchers), func(matches matcher) bool { return !matches(sibling) })
	if len(relevant) == 0 {
		return nil
	}
	return func(name string) bool { return anyMatches(relevant, normalize(name)) }
}

func anyMatches(matchers []matcher, name string) bool {
	return slices.ContainsFunc(matchers, func(matches matcher) bool { return matches(name) })
}

// trimRoot cleans the path name and removes any leading slash or ".." elements.
func trimRoot(name string) string { return path.Clean("/" + name)[1:] }

// pathMatchers expands the braces in the user's pattern, and returns a matcher for each alternative that contains a
// wildcard. The matchers expect names normalized by trimRoot.
func (s *search) pathMatchers() (matchers []matcher) {
	alternatives, _ := source.Expand(s.pattern) // any error was already reported while listing
	for _, pattern := range alternatives {
		if strings.ContainsAny(pattern, "*?[") {
			matchers = append(matchers, source.Glob("**/"+trimRoot(pattern)))
		}
	}
	return matchers
}

// splitMatchers returns one matcher per split in c. The matchers expect paths relative to the dataset card's
// directory.
func (c config) splitMatchers() (matchers []matcher) {
	for _, patterns := range c.Patterns {
		literals := map[string]bool{} // a card may list thousands of files
		var globs []matcher
		for _, pattern := range patterns {
			pattern = c.toGlob(pattern)
			if strings.ContainsAny(pattern, source.Metacharacters) {
				globs = append(globs, source.Glob(pattern))
			} else {
				literals[pattern] = true
			}
		}
		matchers = append(matchers, func(rel string) bool { return literals[rel] || anyMatches(globs, rel) })
	}
	return matchers
}
