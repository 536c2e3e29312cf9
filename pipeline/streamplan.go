package pipeline

import (
	"errors"
	"fmt"
	"iter"
	"slices"

	"github.com/shardfeed/shardfeed/pipeline/internal/bookmark"
	"github.com/shardfeed/shardfeed/pipeline/internal/stream"
	"github.com/shardfeed/shardfeed/pipeline/internal/streamstate"
	"github.com/shardfeed/shardfeed/pipeline/internal/tally"
	"github.com/shardfeed/shardfeed/sampler"
)

// streamPlan is the part of a plan that only runs with streams have. It connects the state of the
// run (package streamstate), the rank's steps (sampler.EndlessRank) and the lanes (package stream).
type streamPlan struct {
	streamstate.Run
	rank *sampler.EndlessRank
	// loaded has the bookmarks of the cursor from which the run has resumed. Later cursors pass on
	// those of streams that were removed from the mixture, in case they are added again.
	loaded streamstate.Bookmarks
	starts map[int]bookmark.Start // by source ID; nil unless the run has resumed
}

// streams yields each stream of the run, with its component.
func (s *streamPlan) streams() iter.Seq2[*stream.Stream, streamstate.Component] {
	return func(yield func(*stream.Stream, streamstate.Component) bool) {
		for _, component := range s.Components {
			if component.Stream() != nil && !yield(component.Stream(), component) {
				return
			}
		}
	}
}

// weights returns the sum of the weights of the components.
func (s *streamPlan) weights() (sum int) {
	for _, component := range s.Components {
		sum += component.Weight
	}
	return sum
}

// slack returns how many rows of a lane may lie between the slowest and the fastest of its slots.
// That is the present distance, which changes of the global batch may have increased, plus four
// rows for each slot.
func (s *streamPlan) slack(id int, start bookmark.Start) int {
	apart := 0
	for lane, passed := range start.Passed {
		apart = max(apart, start.Reached[lane]-passed)
	}
	return apart + 4*s.Slots/s.Sources[id].Lanes + 2
}

// bookmarks returns sampler.Cursor.Bookmarks for the position before a step, without the counts.
// begun says that, with accumulation, some batches of that step were delivered. other is the size of the rest
// of the cursor.
func (s *streamPlan) bookmarks(epoch, step int, begun bool, other int) string {
	words := streamstate.Bookmarks{Changed: slices.Clone(s.loaded.Changed), Allowed: s.loaded.Allowed}
	passed := s.rank.Passed(epoch, step)
	next, taken := step, passed // the first step of which no row has come
	if begun {
		next++
		taken = s.rank.Passed(epoch, next)
	}
	ahead := s.rank.Ahead(epoch, next)
	var choices []streamstate.Choice
	read := map[int]bool{}
	for source, component := range s.streams() {
		id := component.ID
		read[id] = !source.IsUnchecked() // first, since a check may end meanwhile and find a change
		if source.Changed() {
			words.Changed = append(words.Changed, id)
		}
		if !read[id] {
			continue
		}
		hasBegun := slices.Max(taken[id]) > 0 || slices.ContainsFunc(ahead[id], func(rows []int) bool { return len(rows) > 0 })
		first, end := s.rank.LanesOf(id)
		for lane := first; lane < end; lane++ {
			at := bookmark.Progress{Passed: passed[id][lane], Taken: taken[id][lane], Ahead: ahead[id][lane]}
			for _, forms := range source.Bookmarks(lane, at, hasBegun) {
				choices = append(choices, streamstate.Choice{ID: id, Forms: forms})
			}
		}
	}
	for _, mark := range s.loaded.Marks {
		if read[mark.ID] {
			continue
		}
		first, end := s.rank.LanesOf(mark.ID)
		if first <= mark.Lane && mark.Lane < end || mark.Deal < len(s.Sources[mark.ID].EarlierLanes) {
			words.Marks = append(words.Marks, mark)
		}
	}
	words.Choose(choices, other)
	return words.String()
}

// load makes a bookmark.Start for each stream from the bookmarks and counts of a cursor. at is the
// step at which the run goes on. Without Config.AllowChanges, load fails if a changed stream lacks bookmarks.
func (s *streamPlan) load(words streamstate.Bookmarks, counts tally.RunCounts, at sampler.Cursor, cfg Config) error {
	s.loaded = words
	s.starts = map[int]bookmark.Start{}
	passed := s.rank.Passed(at.Epoch, at.Step)
	reached := s.rank.Reached(at.Epoch, at.Step)
	counted := len(counts) > 0 && counts.Conflict() == nil
	coverage := bookmark.Coverage{
		LacksRank: counted && counts.MissingRanks() != nil,
		Stale:     slices.ContainsFunc(counts, func(w tally.RankCounts) bool { return w.Since != nil }),
	}
	hasAllCounts := counted && !coverage.LacksRank && !coverage.Stale
	if hasAllCounts { // each rank has said whether its lanes have changed
		s.loaded.Allowed = nil
	}
	isOwn := func(w tally.RankCounts) bool { return w.Rank == cfg.Rank && w.World == max(1, cfg.World) }
	isOfOthers := cfg.AllowChanges && coverage.LacksRank && !slices.ContainsFunc(counts, isOwn)
	for _, component := range s.streams() {
		id := component.ID
		start := bookmark.Start{Marks: words.Of(id), Passed: passed[id], Reached: reached[id], AllowChanges: cfg.AllowChanges}
		start.OwnOnly = words.OwnOnly && !isOfOthers
		start.Deals = len(s.Sources[id].EarlierLanes)
		start.FirstLane, start.EndLane = s.rank.LanesOf(id)
		start.Coverage = coverage
		start.Coverage.Exact = hasAllCounts && !hasLostShare(counts, id)
		if err := start.Validate(slices.Max(s.Sources[id].AllLanes())); err != nil {
			return fmt.Errorf("sampler: the saved state is corrupt: %w", err)
		}
		start = start.RewindToBookmarks()
		changedBefore := slices.Contains(words.Changed, id)
		start.Changed = changedBefore || s.Sources[id].HasChanged()
		if changedBefore {
			start.Coverage.Tolerance = s.slack(id, start)
		}
		s.starts[id] = start
		if err := checkStart(start, changedBefore, slices.Contains(s.loaded.Allowed, id)); err != nil {
			return fmt.Errorf("sampler: cannot resume %s: %w", component.Label(), err)
		}
	}
	return nil
}

// checkStart fails if a stream lacks bookmarks that it needs. changedBefore says that it has
// changed at an earlier resume, and allowedBefore that it may have. Without changedBefore,
// start.Changed means that the run state records another packed length, file or number of lanes, which
// the lanes have yet to handle.
func checkStart(start bookmark.Start, changedBefore, allowedBefore bool) error {
	what := "the stream has changed during this run"
	var err error
	switch {
	case start.OwnOnly || start.AllowChanges:
	case changedBefore:
		err = start.CanGoOn()
	case start.Changed:
		err = start.CanChange()
	case allowedBefore: // the bookmarks of its own lanes suffice
		what = "the stream may have changed when the run was previously resumed"
		start.OwnOnly = true
		err = start.CanGoOn()
	}
	if err != nil {
		return fmt.Errorf("%s: %w", what, err)
	}
	return nil
}

// hasLostShare reports whether some rank's counts of a source are incomplete.
func hasLostShare(counts tally.RunCounts, id int) bool {
	return slices.ContainsFunc(counts, func(w tally.RankCounts) bool { return id < len(w.Counts) && w.Counts[id].Lost })
}

// JoinCursors returns a cursor with the bookmarks of several, which all ranks have saved after the
// same step. From it, each lane of a [Stream] goes on with its current window. From one rank's cursor,
// the rows are the same, but the lanes of the other ranks transform all their earlier rows again.
// A stream that has changed goes on exactly only from the cursors of all ranks.
func JoinCursors(cursors ...sampler.Cursor) (sampler.Cursor, error) {
	if len(cursors) == 0 {
		return sampler.Cursor{}, errors.New("pipeline: no saved states were provided; pass one per rank")
	}
	var bookmarks []string
	joined := cursors[0]
	for i, c := range cursors {
		bookmarks = append(bookmarks, c.Bookmarks)
		c.Bookmarks = joined.Bookmarks
		if c != joined {
			return sampler.Cursor{}, fmt.Errorf("pipeline: saved state %d (epoch %d, "+
				"step %d) is from a different step or run than saved state 0 (epoch %d, step %d); "+
				"pass the states of all ranks from the same checkpoint", i, c.Epoch, c.Step, joined.Epoch, joined.Step)
		}
	}
	return joined.WithBookmarks(bookmarks...), nil
}
