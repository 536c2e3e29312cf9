package tally

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// This file writes and parses the counts of delivered rows that a rank saves in its state. They are one of the
// space-separated words in Cursor.Bookmarks, with one group of numbers in base 36 for each source:
//
//	#RANK/WORLD:ALL.ROWS.TOKENS.PADDING,...[@EPOCH.STEP]
//
// ALL is the number of rows delivered to all ranks together. ROWS, TOKENS and PADDING are this rank's share.
// A source without tokens has only ALL.ROWS. If the share is incomplete, only ALL is stored.
//
// The optional suffix (RankCounts.Since) is the position at which the counts were taken. Python adds it if they are
// older than the rest of the state.

// String encodes the counts for a checkpoint. It omits the optional "@EPOCH.STEP" suffix.
func (saved RankCounts) String() string {
	sources := make([]string, len(saved.Counts))
	for id, c := range saved.Counts {
		sources[id] = formatCount(c)
	}
	return fmt.Sprintf("#%d/%d:%s", saved.Rank, saved.World, strings.Join(sources, ","))
}

// formatCount encodes one data source's row and token counts for a checkpoint, as base-36 numbers separated by dots.
func formatCount(c Count) string {
	base36 := func(n int) string { return strconv.FormatInt(int64(n), 36) }
	switch {
	case c.Incomplete:
		return base36(c.All)
	case c.Tokens == 0 && c.Padding == 0:
		return base36(c.All) + "." + base36(c.Rows)
	}
	return base36(c.All) + "." + base36(c.Rows) + "." + base36(c.Tokens) + "." + base36(c.Padding)
}

// Parse extracts each rank's row and token counts from a checkpoint's Cursor.Bookmarks string, ignoring duplicates
// and unrelated entries. numSources is the number of data sources that the run has ever used.
func Parse(bookmarks string, numSources int) (run RunCounts, err error) {
	distinctWords := slices.Compact(slices.Sorted(strings.FieldsSeq(bookmarks)))
	for _, text := range distinctWords {
		rest, isCount := strings.CutPrefix(text, "#")
		if !isCount {
			continue
		}
		saved, ok := parseRankCounts(rest)
		if !ok || len(saved.Counts) > numSources {
			return nil, fmt.Errorf("sampler: the saved state is corrupt: invalid row and token counts %.80q; "+
				"load the state without modifying it", text)
		}
		saved.Counts = saved.cloneAndPad(numSources) // adds zeros for the sources that were added later
		run = append(run, saved)
	}
	return run, nil
}

// parseRankCounts parses one rank's saved row and token counts, in the form "RANK/WORLD:COUNTS,...[@EPOCH.STEP]". ok is
// false if text is malformed.
func parseRankCounts(text string) (saved RankCounts, ok bool) {
	text, since, hasSince := strings.Cut(text, "@")
	if hasSince {
		numbers := parseNumbers(since, ".", 10)
		if len(numbers) != 2 {
			return saved, false
		}
		saved.Since = &Position{numbers[0], numbers[1]}
	}
	rankAndWorld, sources, _ := strings.Cut(text, ":")
	numbers := parseNumbers(rankAndWorld, "/", 10)
	if len(numbers) != 2 {
		return saved, false
	}
	saved.Rank, saved.World = numbers[0], numbers[1]
	if saved.Rank >= saved.World || saved.World > maxWorld {
		return saved, false
	}
	for source := range strings.SplitSeq(sources, ",") {
		c, ok := parseCount(source)
		if !ok {
			return saved, false
		}
		saved.Counts = append(saved.Counts, c)
	}
	return saved, true
}

// parseCount parses one data source's counts, as encoded by formatCount. ok is false if text is malformed.
func parseCount(text string) (_ Count, ok bool) {
	switch n := parseNumbers(text, ".", 36); len(n) {
	case 1:
		return Count{All: n[0], Incomplete: true}, true
	case 2:
		return Count{All: n[0], Rows: n[1]}, true
	case 4:
		return Count{All: n[0], Rows: n[1], Tokens: n[2], Padding: n[3]}, true
	}
	return Count{}, false
}

// maxWorld exceeds any real world size, so a larger value means that the data is corrupt.
const maxWorld = 1 << 22

// parseNumbers splits text at separator, and parses each part as a non-negative integer in the given base. It returns
// nil if any part is invalid.
func parseNumbers(text, separator string, base int) (all []int) {
	for part := range strings.SplitSeq(text, separator) {
		const bits = strconv.IntSize - 2 // so that the sum of two numbers fits an int
		n, err := strconv.ParseUint(part, base, bits)
		if err != nil {
			return nil
		}
		all = append(all, int(n))
	}
	return all
}
