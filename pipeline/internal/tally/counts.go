// Package tally counts what the ranks of a run with streams have delivered.
//
// Only the rank that reads a packed row knows its tokens, and ranks don't talk to each other. So each
// keeps a share of the counts in a [Ledger], and saves it as one [Word] among its bookmarks. The counts
// of the run are the sum of the shares. At a resume, one rank takes over each share.
//
// A share is lost if its rank doesn't get it, and a run may be older than its counts. So each word also
// has the rows of all ranks, which follow from the order. They stand in for the sum then.
package tally

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// Count is what was delivered of one source.
type Count struct {
	All                   int  // the rows that the order has given to all ranks, in steps that weren't skipped
	Rows, Tokens, Padding int  // the share
	Lost                  bool // whether the share is incomplete
}

// Counts has a Count for each source, by its ID. Those of sources that came later may be missing.
type Counts []Count

// Unrecorded returns the counts of a run that has none, and has given so many rows of each source.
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

// add adds the shares of other, which has no more sources.
func (c Counts) add(other Counts) {
	for id, o := range other {
		c[id].Rows += o.Rows
		c[id].Tokens += o.Tokens
		c[id].Padding += o.Padding
		c[id].Lost = c[id].Lost || o.Lost
	}
}

// markLost notes that a share is missing.
func (c Counts) markLost() {
	for id := range c {
		c[id].Lost = c[id].All > 0
	}
}

// RankCounts is the counts of a rank. Its text is a stored format.
type RankCounts struct {
	Rank, World int
	Counts
	// Since is set if the counts are older than their cursor, because the process that counted has
	// ended. The steps from there to the cursor were delivered too.
	Since *Position
}

// String returns the word without Since, which only Python adds.
func (w RankCounts) String() string {
	sources := make([]string, len(w.Counts))
	for id, c := range w.Counts {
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
	return fmt.Sprintf("#%d/%d:%s", w.Rank, w.World, strings.Join(sources, ","))
}

// RunCounts are those of the ranks, after one step.
type RunCounts []RankCounts

// Parse returns the different words among the bookmarks of a run with so many sources.
func Parse(bookmarks string, sources int) (words RunCounts, err error) {
	for _, text := range slices.Compact(slices.Sorted(strings.FieldsSeq(bookmarks))) {
		rest, isCount := strings.CutPrefix(text, "#")
		if !isCount {
			continue
		}
		w, ok := parseRankCounts(rest)
		if !ok || len(w.Counts) > sources {
			return nil, fmt.Errorf("sampler: the cursor is damaged: its bookmarks have the counts %.80q: load the state as it was saved", text)
		}
		w.Counts = w.grown(sources)
		words = append(words, w)
	}
	return words, nil
}

func parseRankCounts(text string) (w RankCounts, ok bool) {
	text, since, isOld := strings.Cut(text, "@")
	if isOld {
		n := parseNumbers(since, ".", 10)
		if len(n) != 2 {
			return w, false
		}
		w.Since = &Position{n[0], n[1]}
	}
	rank, sources, _ := strings.Cut(text, ":")
	n := parseNumbers(rank, "/", 10)
	if len(n) != 2 || n[0] >= n[1] || n[1] > maxWorld {
		return w, false
	}
	w.Rank, w.World = n[0], n[1]
	for source := range strings.SplitSeq(sources, ",") {
		n := parseNumbers(source, ".", 36)
		if len(n) != 1 && len(n) != 2 && len(n) != 4 {
			return w, false
		}
		lost := len(n) == 1
		n = append(n, 0, 0, 0)
		w.Counts = append(w.Counts, Count{All: n[0], Rows: n[1], Tokens: n[2], Padding: n[3], Lost: lost})
	}
	return w, true
}

// maxWorld is more ranks than any run has.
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

// CatchUp makes the words that have Since as new as their cursor. Their shares are lost by that.
func (words RunCounts) CatchUp(cursor Position, taken func(Position) []int) {
	for i := range words {
		w := &words[i]
		if w.Since == nil {
			continue
		}
		then, now := taken(*w.Since), taken(cursor)
		for id := range now {
			w.Counts[id].All += max(0, now[id]-then[id])
		}
		w.markLost()
		w.Since = nil
	}
}

// Conflict returns an error unless the words can be from the same step of one run.
func (words RunCounts) Conflict() error {
	seen := map[int]bool{}
	for _, w := range words {
		first := words[0]
		switch {
		case w.World != first.World:
			return fmt.Errorf("one was saved on %d ranks, and another on %d", first.World, w.World)
		case seen[w.Rank]:
			return fmt.Errorf("two are of rank %d, and have different counts", w.Rank)
		}
		seen[w.Rank] = true
	}
	return nil
}

// MissingRanks returns the ranks that have no word. There must be a word, and no Conflict.
func (words RunCounts) MissingRanks() (ranks []int) {
	seen := make([]bool, words[0].World)
	for _, w := range words {
		seen[w.Rank] = true
	}
	for rank, found := range seen {
		if !found {
			ranks = append(ranks, rank)
		}
	}
	return ranks
}

// ShareOf returns the counts that a rank takes over: those of each rank whose number leaves its own as
// the remainder. A world of one rank gets the counts of the run. There must be a word.
func (words RunCounts) ShareOf(rank, world int) Counts {
	sum := make(Counts, len(words[0].Counts))
	for id := range sum {
		sum[id].All = words[0].Counts[id].All
	}
	isMine := func(other int) bool { return other%world == rank }
	if words.Conflict() != nil || slices.ContainsFunc(words.MissingRanks(), isMine) {
		sum.markLost()
		return sum
	}
	for _, w := range words {
		if isMine(w.Rank) {
			sum.add(w.Counts)
		}
	}
	return sum
}
