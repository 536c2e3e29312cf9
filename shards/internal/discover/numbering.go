package discover

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path"
	"slices"
	"strconv"
	"strings"
	"sync"
	"unicode"

	"github.com/shardfeed/shardfeed/internal/base/lazy"
	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/format/all"
	"github.com/shardfeed/shardfeed/shards/internal/index"
	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// numberedShard is a file with a name such as data/train-00001-of-00005.parquet.
type numberedShard struct {
	*source.File
	number, total int
	// These are offsets in the name.
	numberBegin, numberEnd, totalEnd int
}

// parseShard returns the numbers in the last element of a file's name, if it has a number and a total.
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
		plausible := total > 0 && total <= maxShards && !isWithinWord && !isYear
		return numberedShard{f, number, total, numberBegin, numberEnd, totalEnd}, plausible && cmp.Or(numberErr, totalErr) == nil
	}
	return numberedShard{}, false
}

// maxShards is the largest total that is taken for a number of shards.
const maxShards = 1_000_000

// looksLikeYear reports whether a total is more likely a year. 2000 and 2048 are usual numbers of shards.
func looksLikeYear(total int) bool { return total > 1900 && total < 2048 && total != 2000 }

// isCompact reports whether the name has no separators, as in part1of5. A random name may have that form by chance.
func (n numberedShard) isCompact() bool {
	return strings.HasPrefix(n.Name[n.numberEnd:], "of") && isDigit(n.Name[n.numberEnd+len("of")])
}

// prefix returns the path before the number.
func (n numberedShard) prefix() string { return n.Name[:n.numberBegin] }

// suffix returns the name after the total.
func (n numberedShard) suffix() string { return n.Name[n.totalEnd:] }

// sibling returns the name that the shard would have with another number.
func (n numberedShard) sibling(number int) string {
	return fmt.Sprintf("%s%0*d%s", n.prefix(), n.numberEnd-n.numberBegin, number, n.Name[n.numberEnd:])
}

// pattern returns a pattern for the shards with the same prefix and total.
func (n numberedShard) pattern() string {
	ending := endingOf(n.suffix())
	if ending != n.suffix() {
		ending = "*" + ending
	}
	return n.prefix() + "*" + n.Name[n.numberEnd:n.totalEnd] + ending
}

// hashSuffix matches the fingerprint that older versions of Python's datasets add to the name of each shard.
var hashSuffix = lazy.Regexp(`^[-_]([0-9a-f]{16,}|[0-9a-f]{3,}[a-f][0-9a-f]*|[0-9a-f]*[a-f][0-9a-f]{3,})$`)

// copySuffix matches what browsers and file managers add to the name of a second copy.
var copySuffix = lazy.Regexp(`( ?\(\d+\)| copy( \d+)?| - Copy)$`)

// label returns what tells the shard apart from those of other series with the same prefix, such as _en
// in train-0-of-2_en.csv.
func (n numberedShard) label() string {
	label := stemOf(n.suffix())
	if label == "" {
		return ""
	}
	if label = copySuffix().ReplaceAllString(label, ""); hashSuffix().MatchString(label) {
		return ""
	}
	return label
}

// shardSeries is the shards that have the same prefix.
type shardSeries []numberedShard

// seriesOf returns the series among some files, in the order of their first shards.
func seriesOf(files []source.File) (found []shardSeries) {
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
	for len(shards) > 0 { // the shards of a series are usually adjacent, so it needs no copy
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

// groupShards divides shards by a key, and returns the groups in the order of their keys.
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

func (shards shardSeries) byTotal() []shardSeries {
	return groupShards(shards, func(n numberedShard) int { return n.total })
}

// isExact reports whether the shards have one total, and each number once, starting at 0 or 1.
func (shards shardSeries) isExact() bool {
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

// staleWarning returns the warning if shards with the same label can't come from one export, or "".
func (shards shardSeries) staleWarning() string {
	if exports := shards.byTotal(); len(exports) > 1 {
		var counts []string
		for _, export := range exports[:min(len(exports), maxListed)] {
			counts = append(counts, fmt.Sprintf("%d matching '%s'", len(export), export[0].pattern()))
		}
		evidence := fmt.Sprintf("the shard file names indicate %d different totals, and all files are read (%s)",
			len(exports), strings.Join(counts, ", "))
		return format.RepeatedRows(shards[0].prefix()+"*", evidence, "remove the files of the older export, or open one of these patterns")
	}
	const advice = "remove the files that do not belong to the latest export, or specify the files to read"
	subject, total := shards[0].pattern(), shards[0].total
	names := map[int]string{}
	for _, shard := range shards {
		name := path.Base(shard.Name)
		if other, ok := names[shard.number]; ok {
			return format.RepeatedRows(subject, fmt.Sprintf("%s and %s have the same shard number, and both are read", other, name), advice)
		}
		if shard.number > total {
			return format.RepeatedRows(subject, fmt.Sprintf("file %s is read, but its shard number exceeds the "+
				"total of %d shards", name, total), advice)
		}
		names[shard.number] = name
	}
	if names[0] != "" && names[total] != "" {
		return format.RepeatedRows(subject, fmt.Sprintf("both %s and %s are read, "+
			"but a series of %d shards cannot include both shard numbers", names[0], names[total], total), advice)
	}
	return ""
}

// numberingCheck finds missing and stale shards by their names.
type numberingCheck struct {
	// listed returns the shards of all splits and directories, by their poolKey.
	listed func() map[poolKey]shardSeries
	// selectedLike returns a matcher for the files that would be read with sibling if they existed, or nil
	// if the user has named that file alone.
	selectedLike func(sibling *source.File) matcher
}

// poolKey is what the shards of a series have in common, even if they are spread over directories.
type poolKey struct {
	basePrefix, ext string
	total           int
}

func (n numberedShard) poolKey() poolKey {
	_, basePrefix := path.Split(n.prefix())
	return poolKey{basePrefix, format.Ext(uncompressed(n.suffix())), n.total}
}

func newNumberingCheck(listed []source.File, selectedLike func(*source.File) matcher) numberingCheck {
	pools := sync.OnceValue(func() map[poolKey]shardSeries {
		pools := map[poolKey]shardSeries{}
		for _, shards := range seriesOf(listed) {
			for _, shard := range shards {
				key := shard.poolKey()
				pools[key] = append(pools[key], shard)
			}
		}
		for key, pool := range pools { // a directory with a whole series completes no other
			pools[key] = slices.Concat(slices.DeleteFunc(groupShards(pool, numberedShard.prefix), shardSeries.isExact)...)
		}
		return pools
	})
	return numberingCheck{pools, selectedLike}
}

// warnings returns the warnings about the files that are read. It returns nil only if none is numbered.
func (c numberingCheck) warnings(f *format.Format, read []source.File) []string {
	if f.Listed {
		return nil
	}
	if f.Folder { // page-1-of-3.png is a sample, not a shard
		read = format.FilesWith(read, func(name string) bool { return strings.HasSuffix(name, ".zip") })
	}
	found := seriesOf(f.RowFiles(read))
	if found == nil {
		return nil
	}
	warnings := []string{}
	for _, shards := range slices.DeleteFunc(found, shardSeries.isExact) {
		if len(shards) == 1 && shards[0].isCompact() {
			continue
		}
		for _, labeled := range groupShards(shards, numberedShard.label) {
			warnings = append(warnings, labeled.staleWarning())
		}
		for _, export := range shards.byTotal() { // of all labels, since each shard may have its own
			warnings = append(warnings, c.gapWarning(export))
		}
	}
	return slices.DeleteFunc(warnings, func(warning string) bool { return warning == "" })
}

// maxListed is how many numbers or patterns a warning lists.
const maxListed = 5

// gapWarning returns the warning if shards with one total lack some that the user has asked for, or "".
func (c numberingCheck) gapWarning(shards shardSeries) string {
	model := shards[0]
	selects := c.selectedLike(model.File)
	if selects == nil {
		return ""
	}
	present := map[int]bool{}
	for _, shard := range shards {
		present[shard.number] = true
	}
	first := 0
	if present[model.total] && !present[0] {
		first = 1
	}
	// Without 0 and the total, it is unknown which of the two is missing. A pattern that leaves out either
	// one may have done so on purpose.
	startUnknown := !present[0] && !present[model.total]
	var missing []string
	for number := first; number < first+model.total && len(missing) <= maxListed; number++ {
		if present[number] || !selects(model.sibling(number)) {
			continue
		}
		if number > 0 || !startUnknown {
			missing = append(missing, strconv.Itoa(number))
		} else if selects(model.sibling(model.total)) {
			missing = append(missing, fmt.Sprintf("0 (or %d if they start at 1)", model.total))
		}
	}
	if missing == nil || c.isSpread(model) {
		return ""
	}
	if len(missing) > maxListed {
		missing[maxListed] = "and more"
	}
	evidence := fmt.Sprintf("only %d of %d shards were found, and these numbers are missing: %s", len(present), model.total, strings.Join(missing, ", "))
	return format.MissingRows(model.pattern(), evidence, "download or copy the missing files, "+
		"or specify the files to read if you want only a subset")
}

// isSpread reports whether other splits or directories have the rest of a shard's series.
func (c numberingCheck) isSpread(shard numberedShard) bool {
	pool := c.listed()[shard.poolKey()]
	return len(pool) == 0 || len(pool) == shard.total && pool.isExact() // an empty pool had only whole series
}

// checkNumbering returns Found.Numbering for the files of a config that are read.
func (s *search) checkNumbering(c config, f *format.Format, read []source.File) []string {
	inPath := sync.OnceValue(s.pathMatchers)
	inCard := sync.OnceValue(c.splitMatchers)
	selectedLike := func(sibling *source.File) matcher {
		switch {
		case sibling.Root == sibling.Name: // the path names files, not their directory
			return matcherLike(inPath(), rootless, sibling.Name)
		case c.splits != nil:
			return matcherLike(inCard(), func(name string) string { return s.rel(source.File{Name: name}) }, sibling.Name)
		}
		return func(string) bool { return true }
	}
	warnings := newNumberingCheck(s.files, selectedLike).warnings(f, read)
	if len(warnings) > 0 && s.namesOnlyFiles() {
		return []string{}
	}
	return warnings
}

// matcher reports whether a file name is selected.
type matcher = func(name string) bool

// matcherLike joins those matchers that select sibling, or returns nil if none does. They get the names
// that convert returns.
func matcherLike(matchers []matcher, convert func(name string) string, sibling string) matcher {
	sibling = convert(sibling)
	relevant := slices.DeleteFunc(slices.Clone(matchers), func(matches matcher) bool { return !matches(sibling) })
	if len(relevant) == 0 {
		return nil
	}
	return func(name string) bool { return anyMatches(relevant, convert(name)) }
}

func anyMatches(matchers []matcher, name string) bool {
	return slices.ContainsFunc(matchers, func(matches matcher) bool { return matches(name) })
}

// rootless returns a clean path that doesn't begin with a slash or with "..".
func rootless(name string) string { return path.Clean("/" + name)[1:] }

// pathMatchers returns a matcher of rootless names for each alternative of the user's path that has a wildcard.
func (s *search) pathMatchers() (matchers []matcher) {
	alternatives, _ := source.Expand(s.pattern) // listing has reported the error
	for _, pattern := range alternatives {
		if strings.ContainsAny(pattern, "*?[") {
			matchers = append(matchers, source.Glob("**/"+rootless(pattern)))
		}
	}
	return matchers
}

// splitMatchers returns a matcher for each split of a card, for paths from the card's directory on.
func (c config) splitMatchers() (matchers []matcher) {
	for _, patterns := range c.Patterns {
		literals := map[string]bool{} // a card may list thousands of files
		var globs []matcher
		for _, pattern := range patterns {
			if pattern = c.globOf(pattern); strings.ContainsAny(pattern, source.Special) {
				globs = append(globs, source.Glob(pattern))
			} else {
				literals[pattern] = true
			}
		}
		matchers = append(matchers, func(rel string) bool { return literals[rel] || anyMatches(globs, rel) })
	}
	return matchers
}

// numberingOfIndex returns the warnings about the numbered shards of an index.
func numberingOfIndex(ctx context.Context, x *index.Index) (warnings []string) {
	stored := x.Numbering
	if stored == nil {
		stored = numberingOfOldIndex(ctx, x)
	}
	for _, warning := range stored {
		warnings = append(warnings, warning+", and then create the index again")
	}
	return warnings
}

// numberingOfOldIndex checks an index that stores neither the warnings nor the user's pattern. A gap counts only if a whole
// directory was indexed, and the first missing shard doesn't exist there: otherwise, a card has left it out on purpose.
func numberingOfOldIndex(ctx context.Context, x *index.Index) []string {
	var files []source.File
	for i, name := range x.Files.Names[:x.Listed()] {
		if _, ok := parseShard(&source.File{Name: name}); !ok {
			continue
		}
		f := source.File{Name: x.Located.Dir() + name, Root: x.Located.Dir()}
		if x.Files.Depths[i] == 0 {
			f.Root = f.Name
		}
		files = append(files, f)
	}
	selectedLike := func(sibling *source.File) matcher {
		if sibling.Root == sibling.Name || x.Options.Config != "" {
			return nil
		}
		var check sync.Once
		var isMissing bool
		return func(name string) bool {
			check.Do(func() {
				_, err := source.List(ctx, name)
				isMissing = errors.Is(err, fs.ErrNotExist)
			})
			return isMissing
		}
	}
	return newNumberingCheck(files, selectedLike).warnings(all.Named(x.Format), files)
}

// warnOfNumbering gives the warnings about numbered shards. Only a verification gets all of them.
func (s *search) warnOfNumbering(ctx context.Context, warnings []string) {
	for i, warning := range warnings {
		more := len(warnings) - i - 1
		isLastShown := !s.Verifying && i == maxListed-1
		if isLastShown && more > 0 {
			format.Warn(ctx, fmt.Sprintf("%s (%d more warnings about numbered shards are not shown; "+
				"run shardfeed verify to list them all)", warning, more))
			return
		}
		format.Warn(ctx, warning)
	}
}
