package discover

import (
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/shardfeed/shardfeed/internal/base/lazy"
	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

var (
	// lastNumber splits a file name at its last number, capturing the prefix, the number and the suffix.
	lastNumber = lazy.Regexp(`^(.*\D|)(\d{1,9})(\D*)$`)
	// lastDate matches a file name whose last number is a year or the end of a date.
	lastDate = lazy.Regexp(`(^|\D)(19|20)\d\d([-_.]?\d\d){0,3}\D*$`)
)

// plainSeries identifies a sequence of shard files whose names contain a shard number but no shard count, such as
// 00007.tar.
type plainSeries struct{ dir, pattern string }

func parsePlainSeries(f *source.File) (_ plainSeries, number int, ok bool) {
	dir, base := path.Split(f.Name)
	parts := lastNumber().FindStringSubmatch(base)
	if _, hasTotal := parseShard(f); hasTotal || parts == nil {
		return plainSeries{}, 0, false
	}
	number, _ = strconv.Atoi(parts[2]) // cannot fail: at most 9 digits
	return plainSeries{dir, parts[1] + "*" + parts[3]}, number, true
}

// warnNumberingGaps warns if a few numbers are missing from a sequence of files such as 00000.tar, 00001.tar and so
// on. A gap may be intentional, so this check runs only during verification and never fails.
func (s *search) warnNumberingGaps(f *format.Format, selected []source.File) {
	isSubset := strings.ContainsAny(s.pattern, "[{")
	isListed := f.HasManifest || len(s.tables) > 0
	if f.Folder || isListed || isSubset {
		return
	}
	inDir, byPattern := map[plainSeries][]int{}, map[string][]int{}
	for i := range s.files {
		if series, number, ok := parsePlainSeries(&s.files[i]); ok {
			inDir[series] = append(inDir[series], number)
			byPattern[series.pattern] = append(byPattern[series.pattern], number)
		}
	}
	isSpread := map[string]bool{} // by pattern: whether the sequence is complete across all directories
	for pattern, numbers := range byPattern {
		slices.Sort(numbers)
		n := len(numbers)
		isSpread[pattern] = numbers[n-1]-numbers[0] == n-1 && len(slices.Compact(numbers)) == n
	}
	for i := range selected {
		series, _, _ := parsePlainSeries(&selected[i])
		missing := findGaps(inDir[series])
		delete(inDir, series)
		if missing == nil || isSpread[series.pattern] {
			continue
		}
		if s.common.Manifests.ByDir[slashpath.Clean(series.dir)] == nil && !lastDate().MatchString(path.Base(selected[i].Name)) {
			s.Notes.Warnf("%s%s: the shard numbers are consecutive, except that these are missing: %s; "+
				"check that all files were copied", series.dir, series.pattern, strings.Join(missing, ", "))
		}
	}
}

// findGaps sorts numbers in place and returns up to maxListed values that are missing from their range, formatted for
// a warning. It returns nil unless more than two thirds of the range are present.
func findGaps(numbers []int) (missing []string) {
	slices.Sort(numbers)
	if n := len(numbers); n == 0 || 3*n <= 2*(numbers[n-1]-numbers[0]+1) {
		return nil
	}
	for i, next := range numbers[1:] {
		for number := numbers[i] + 1; number < next; number++ {
			if len(missing) == maxListed {
				return append(missing, "and more")
			}
			missing = append(missing, strconv.Itoa(number))
		}
	}
	return missing
}
