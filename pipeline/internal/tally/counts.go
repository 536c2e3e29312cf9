package tally

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// This file stores and merges the counts of delivered rows and tokens. Each rank counts only its own batches,
// called its share, and saves that share in its cursor (its saved position) as one word, with the counts in
// base 36:
//
//	#RANK/WORLD:ALL.ROWS.TOKENS.PADDING,...[@EPOCH.STEP]
//
// A share is lost if some of its steps could not be counted. Only ALL is stored then.

// Count holds the totals delivered from one source.
type Count struct {
	All                   int  // the rows delivered to all ranks together, not counting skipped steps
	Rows, Tokens, Padding int  // this rank's share
	Lost                  bool // whether the share is incomplete
}

// Counts has a Count for each source, by its ID. It may lack the sources that were added later.
type Counts []Count

// Unrecorded returns the counts for a saved state that contains none. rows has the total number of rows drawn
// from each source. All shares are marked as lost.
func Unrecorded(rows []int) Counts {
	c := make(Counts, len(rows))
	for id := range c {
		c[id].All = rows[id]
	}
	c.markLost()
	return c
}

// grown returns a copy that has at least n sources.
func (c Counts) grown(n int) Counts {
	return append(slices.Clone(c), make(Counts, max(0, n-len(c)))...)
}

// add adds the shares of other, which must not be longer than c.
func (c Counts) add(other Counts) {
	for id, o := range other {
		c[id].Rows += o.Rows
		c[id].Tokens += o.Tokens
		c[id].Padding += o.Padding
		c[id].Lost = c[id].Lost || o.Lost
	}
}

// markLost marks the share of each source as lost, unless the source has given no rows yet.
func (c Counts) markLost() {
	for id := range c {
		c[id].Lost = c[id].All > 0
	}
}

// RankCounts is the counts that one rank saves. The package comment has its stored format.
type RankCounts struct {
	Rank, World int
	Counts
	// Since is set if the counts are older than their cursor, because the reader process had exited when
	// Python saved its state. The steps from Since to the cursor were delivered, but aren't counted.
	Since *Position
}

// String returns the stored form, without Since, which only Python adds.
func (saved RankCounts) String() string {
	sources := make([]string, len(saved.Counts))
	for id, c := range saved.Counts {
		numbers := []int{c.All, c.Rows, c.Tokens, c.Padding}
		if c.Lost {
			numbers = numbers[:1]
		} else if c.Tokens == 0 && c.Padding == 0 {
			numbers = numbers[:2]
		}
		texts := make([]string, len(numbers))
		for i, n := range numbers {
			texts[i] = strconv.FormatInt(int64(n), 36)
		}
		sources[id] = strings.Join(texts, ".")
	}
	return fmt.Sprintf("#%d/%d:%s", saved.Rank, saved.World, strings.Join(sources, ","))
}

// RunCounts has the counts that the ranks have saved after the same step. Some ranks may be missing.
type RunCounts []RankCounts

// Parse returns the counts in Cursor.Bookmarks, ignoring other words and duplicates. sources is the number of
// sources that the run has had.
func Parse(bookmarks string, sources int) (run RunCounts, err error) {
	for _, text := range slices.Compact(slices.Sorted(strings.FieldsSeq(bookmarks))) {
		rest, isCount := strings.CutPrefix(text, "#")
		if !isCount {
			continue
		}
		saved, ok := parseRankCounts(rest)
		if !ok || len(saved.Counts) > sources {
			return nil, fmt.Errorf("sampler: the saved state is corrupt: invalid row and token counts %.80q; "+
				"load the state without modifying it", text)
		}
		saved.Counts = saved.grown(sources)
		run = append(run, saved)
	}
	return run, nil
}

// parseRankCounts parses the stored form, without its leading "#".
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
		numbers := parseNumbers(source, ".", 36)
		if len(numbers) != 1 && len(numbers) != 2 && len(numbers) != 4 { // ALL, ALL.ROWS, or all four counts
			return saved, false
		}
		lost := len(numbers) == 1
		numbers = append(numbers, 0, 0, 0) // omitted counts are zero
		saved.Counts = append(saved.Counts, Count{All: numbers[0], Rows: numbers[1], Tokens: numbers[2], Padding: numbers[3], Lost: lost})
	}
	return saved, true
}

// maxWorld exceeds any real world size, so a larger value means that the data is corrupt.
const maxWorld = 1 << 22

// parseNumbers returns the numbers in a text, or nil if it has anything else.
func parseNumbers(text, separator string, base int) (all []int) {
	for part := range strings.SplitSeq(text, separator) {
		n, err := strconv.ParseUint(part, base, strconv.IntSize-2)
		if err != nil {
			return nil
		}
		all = append(all, int(n))
	}
	return all
}

// CatchUp advances outdated counts (see RankCounts.Since) to the position of their cursor. taken returns the
// total rows of each source before a position. Only Count.All can be updated from that, so the shares are
// lost.
func (run RunCounts) CatchUp(cursor Position, taken func(Position) []int) {
	for i := range run {
		saved := &run[i]
		if saved.Since == nil {
			continue
		}
		takenWhenCounted, takenAtCursor := taken(*saved.Since), taken(cursor)
		for id := range takenAtCursor {
			saved.Counts[id].All += max(0, takenAtCursor[id]-takenWhenCounted[id])
		}
		saved.markLost()
		saved.Since = nil
	}
}

// Conflict returns an error unless the counts can be from the same step of one run.
func (run RunCounts) Conflict() error {
	seen := map[int]bool{}
	for _, saved := range run {
		first := run[0]
		switch {
		case saved.World != first.World:
			return fmt.Errorf("the states were saved with different world sizes (%d and %d)", first.World, saved.World)
		case seen[saved.Rank]:
			return fmt.Errorf("two states saved by rank %d have different row or token counts", saved.Rank)
		}
		seen[saved.Rank] = true
	}
	return nil
}

// MissingRanks returns the ranks without counts. run must not be empty, or have a Conflict.
func (run RunCounts) MissingRanks() (ranks []int) {
	seen := make([]bool, run[0].World)
	for _, saved := range run {
		seen[saved.Rank] = true
	}
	for rank, found := range seen {
		if !found {
			ranks = append(ranks, rank)
		}
	}
	return ranks
}

// ShareOf returns the counts that a rank takes over at a resume: the sum over the old ranks r with
// r%world == rank. So ShareOf(0, 1) is the total of the run. run must not be empty.
func (run RunCounts) ShareOf(rank, world int) Counts {
	sum := make(Counts, len(run[0].Counts))
	for id := range sum {
		sum[id].All = run[0].Counts[id].All
	}
	isMine := func(other int) bool { return other%world == rank }
	if run.Conflict() != nil || slices.ContainsFunc(run.MissingRanks(), isMine) {
		sum.markLost()
		return sum
	}
	for _, saved := range run {
		if isMine(saved.Rank) {
			sum.add(saved.Counts)
		}
	}
	return sum
}
