package discover

import (
	"context"
	"fmt"
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/shardfeed/shardfeed/internal/base/lazy"
	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/source"
)

var (
	// lastNumber matches a file name, and its parts before, in and after its last number.
	lastNumber = lazy.Regexp(`^(.*\D|)(\d{1,9})(\D*)$`)
	// lastDate matches a file name whose last number is a year, or ends a date.
	lastDate = lazy.Regexp(`(^|\D)(19|20)\d\d([-_.]?\d\d){0,3}\D*$`)
)

// plainSeries identifies shards whose names have a number but no total, such as 00007.tar.
type plainSeries struct{ dir, pattern string }

func plainSeriesOf(f *source.File) (_ plainSeries, number int, ok bool) {
	dir, base := path.Split(f.Name)
	parts := lastNumber().FindStringSubmatch(base)
	if _, hasTotal := parseShard(f); hasTotal || parts == nil {
		return plainSeries{}, 0, false
	}
	number, _ = strconv.Atoi(parts[2]) // it has at most 9 digits
	return plainSeries{dir, parts[1] + "*" + parts[3]}, number, true
}

// warnOfGaps warns if a few numbers are missing from a plainSeries. Such names promise nothing, so only
// Verify calls it, and doesn't fail.
func (s *search) warnOfGaps(ctx context.Context, f *format.Format, read []source.File) {
	isSubset := strings.ContainsAny(s.pattern, "[{")
	isListed := f.Listed || len(s.tables) > 0
	if f.Folder || isListed || isSubset {
		return
	}
	inDir, anywhere := map[plainSeries][]int{}, map[string][]int{}
	for i := range s.files {
		if series, number, ok := plainSeriesOf(&s.files[i]); ok {
			inDir[series] = append(inDir[series], number)
			anywhere[series.pattern] = append(anywhere[series.pattern], number)
		}
	}
	isSpread := map[string]bool{} // whether the directories together have one whole series
	for pattern, numbers := range anywhere {
		slices.Sort(numbers)
		n := len(numbers)
		isSpread[pattern] = numbers[n-1]-numbers[0] == n-1 && len(slices.Compact(numbers)) == n
	}
	for i := range read {
		series, _, _ := plainSeriesOf(&read[i])
		missing := gapsIn(inDir[series])
		delete(inDir, series)
		if missing == nil || isSpread[series.pattern] {
			continue
		}
		if s.common.Indexes.ByDir[path.Clean(series.dir)] == nil && !lastDate().MatchString(path.Base(read[i].Name)) {
			format.Warn(ctx, fmt.Sprintf("%s%s: the shard numbers are consecutive, except that these are missing: %s; "+
				"check that all files were copied", series.dir, series.pattern, strings.Join(missing, ", ")))
		}
	}
}

// gapsIn sorts numbers, and lists the first that are missing between them. It returns nil unless more than
// two thirds of their range are present.
func gapsIn(numbers []int) (missing []string) {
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
