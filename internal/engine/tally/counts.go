package tally

import (
	"fmt"
	"slices"
)

// This file merges the counts of delivered rows and tokens. Each rank counts only its own batches, called its
// share, and saves that share in its cursor (its saved position). A share is incomplete if some of its steps could not
// be counted.

// Count holds the totals delivered from one source.
type Count struct {
	All                   int  // the rows delivered to all ranks together; excludes steps that the program skipped
	Rows, Tokens, Padding int  // this rank's share
	Incomplete            bool // whether some of this rank's steps could not be counted
}

// Counts holds a Count for each data source, indexed by source ID. It may lack the sources that were added later.
type Counts []Count

// FromRowTotals reconstructs Counts for a checkpoint that was saved without them, given the total number of rows
// drawn from each source. Per-rank counts cannot be recovered, so they are marked as incomplete.
func FromRowTotals(rows []int) Counts {
	c := make(Counts, len(rows))
	for id := range c {
		c[id].All = rows[id]
	}
	c.markIncomplete()
	return c
}

// cloneAndPad returns a copy of c, padded with zero counts to a length of at least n.
func (c Counts) cloneAndPad(n int) Counts {
	return append(slices.Clone(c), make(Counts, max(0, n-len(c)))...)
}

// add adds the per-rank row, token and padding counts in other to c. other must not be longer than c.
func (c Counts) add(other Counts) {
	for id, o := range other {
		c[id].Rows += o.Rows
		c[id].Tokens += o.Tokens
		c[id].Padding += o.Padding
		c[id].Incomplete = c[id].Incomplete || o.Incomplete
	}
}

// markIncomplete marks this rank's counts as incomplete for every data source that has delivered any rows.
func (c Counts) markIncomplete() {
	for id := range c {
		c[id].Incomplete = c[id].All > 0
	}
}

// RankCounts holds the counts that one rank saves. See encoding.go for the stored format.
type RankCounts struct {
	Rank, World int
	Counts
	// Since is set if the counts are older than their cursor, because the reader process had exited when
	// Python saved its state. The steps from Since to the cursor were delivered, but aren't counted.
	Since *Position
}

// RunCounts holds the counts that the ranks have saved after the same step. Some ranks may be missing.
type RunCounts []RankCounts

// CatchUp advances any counts that lag behind the checkpoint's cursor. rowsBefore returns the number of rows sampled
// from each source before a position. That is only enough to update the global row totals, so the per-rank counts are
// marked as incomplete.
func (run RunCounts) CatchUp(cursor Position, rowsBefore func(Position) []int) {
	for i := range run {
		saved := &run[i]
		if saved.Since == nil {
			continue
		}
		takenWhenCounted, takenAtCursor := rowsBefore(*saved.Since), rowsBefore(cursor)
		for id := range takenAtCursor {
			rowsInBetween := max(0, takenAtCursor[id]-takenWhenCounted[id])
			saved.Counts[id].All += rowsInBetween
		}
		saved.markIncomplete()
		saved.Since = nil
	}
}

// CheckConsistent returns an error if the counts were saved with different world sizes, or if a rank appears twice.
// Parse removes exact duplicates, so two entries for the same rank always conflict.
func (run RunCounts) CheckConsistent() error {
	seen := map[int]bool{}
	for _, saved := range run {
		first := run[0]
		switch {
		case saved.World != first.World:
			return fmt.Errorf("the states were saved with different world sizes (%d and %d)", first.World, saved.World)
		case seen[saved.Rank]:
			return fmt.Errorf("rank %d appears twice among the saved states, with different row or token counts", saved.Rank)
		}
		seen[saved.Rank] = true
	}
	return nil
}

// MissingRanks returns the ranks whose counts are missing. The receiver must be non-empty and pass CheckConsistent.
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

// ShareOf returns the counts that a rank inherits when resuming: the sum over the saved ranks r with r%world == rank.
// ShareOf(0, 1) is therefore the run's total. The result is marked as incomplete if one of those ranks is missing, or
// if the saved counts are inconsistent. The receiver must not be empty.
func (run RunCounts) ShareOf(rank, world int) Counts {
	sum := make(Counts, len(run[0].Counts))
	for id := range sum {
		sum[id].All = run[0].Counts[id].All // the same on every rank
	}
	isMine := func(other int) bool { return other%world == rank }
	if run.CheckConsistent() != nil || slices.ContainsFunc(run.MissingRanks(), isMine) {
		sum.markIncomplete()
		return sum
	}
	for _, saved := range run {
		if isMine(saved.Rank) {
			sum.add(saved.Counts)
		}
	}
	return sum
}
