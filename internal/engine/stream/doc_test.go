package stream

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/shardfeed/shardfeed/internal/engine/bookmark"
	"github.com/shardfeed/shardfeed/internal/engine/endless"
	"github.com/shardfeed/shardfeed/sampler"
)

// The tests in this file verify the example in the package documentation.

// exampleRank holds the stream and the sampler of one rank in the package documentation's example.
type exampleRank struct {
	*Stream
	steps *endless.Rank
}

// openExample opens the package documentation's example stream once for each rank. If rename is not nil, the stream's
// transform applies it to the name of each row.
func openExample(t *testing.T, worldSize int, rename func(string) string) (ranks []exampleRank) {
	cfg := Config{Path: writeFiles(t, 6, 3, 2), Window: 4}
	if rename != nil {
		cfg.Transform = renameTransform(rename)
	}
	order := &endless.Order{
		Slots:   4,
		Global:  4,
		Sources: []endless.Source{{Lanes: 2}},
		Stages:  []endless.Stage{{Length: endless.LaneRows, Weights: []int{1}}},
	}
	for rank := range worldSize {
		s := openStream(t, cfg, nil, Order{Lanes: 2, Sequential: true})
		ranks = append(ranks, exampleRank{s, order.Deal(0, rank, worldSize, sampler.Pad)})
	}
	return ranks
}

// readStep reads the given step on every rank, and returns the row names with " | " between the ranks' batches.
func readStep(t *testing.T, ranks []exampleRank, step int) string {
	t.Helper()
	var batches []string
	for _, r := range ranks {
		batches = append(batches, readNames(t, r.Stream, r.steps.Step(0, step).Samples))
	}
	return strings.Join(batches, " | ")
}

// startAt returns the bookmark.ResumeState for resuming this rank at the given step. It leaves the Marks field empty.
func (r exampleRank) startAt(step int) bookmark.ResumeState {
	st := bookmark.ResumeState{Passed: r.steps.Passed(0, step)[0], Reached: r.steps.Reached(0, step)[0]}
	st.FirstLane, st.EndLane = r.steps.Lanes(2)
	return st
}

// saveBookmarks returns the bookmarks of all ranks, as a checkpoint taken just before the given step would store
// them.
func saveBookmarks(ranks []exampleRank, step int) (marks []bookmark.Bookmark) {
	for _, r := range ranks {
		st := r.startAt(step)
		for lane := st.FirstLane; lane < st.EndLane; lane++ {
			at := bookmark.Progress{Passed: st.Passed[lane], Taken: st.Passed[lane], Ahead: r.steps.Ahead(0, step)[0][lane]}
			for _, forms := range r.Bookmarks(lane, at, step > 0) {
				marks = append(marks, *forms[len(forms)-1])
			}
		}
	}
	return marks
}

func resumeRanks(ranks []exampleRank, step int, marks []bookmark.Bookmark, allowChanges bool) {
	for _, r := range ranks {
		st := r.startAt(step)
		st.Marks = marks
		st.AllowChanges = allowChanges
		r.Resume(st.RewindToBookmarks())
	}
}

// bookmarksAfterStep2 reads steps 0 through 2 of the example stream on two ranks, and returns the ranks' bookmarks.
func bookmarksAfterStep2(t *testing.T, rename func(string) string) []bookmark.Bookmark {
	ranks := openExample(t, 2, rename)
	for step := range 3 {
		readStep(t, ranks, step)
	}
	return saveBookmarks(ranks, 3)
}

func TestEachLaneCyclesThroughAllFiles(t *testing.T) {
	s := openExample(t, 1, nil)[0].Stream
	for lane, want := range []string{
		"a0 a1 a2 a3 a4 a5 b0 b1 b2 c0 c1 a0",
		"b0 b1 b2 c0 c1 a0 a1 a2 a3 a4 a5 b0",
	} {
		if got := readNames(t, s, laneSamples(lane, 0, 12)); got != want {
			t.Errorf("lane %d has %s, want %s", lane, got, want)
		}
	}
}

func TestGlobalBatchesDoNotDependOnWorldSize(t *testing.T) {
	for world, steps := range map[int][]string{
		1: {"a0 a1 b0 b1", "a2 a3 b2 c0", "a4 a5 c1 a0", "b0 b1 a1 a2"},
		2: {"a0 a1 | b0 b1", "a2 a3 | b2 c0", "a4 a5 | c1 a0", "b0 b1 | a1 a2"},
		3: {"a0 a1 | b0 | b1", "a2 a3 | b2 | c0", "a4 a5 | c1 | a0", "b0 b1 | a1 | a2"},
	} {
		ranks := openExample(t, world, nil)
		for step, want := range steps {
			if got := readStep(t, ranks, step); got != want {
				t.Errorf("on %d ranks, step %d has %s, want %s", world, step, got, want)
			}
		}
	}
}

func TestBookmarksRecordCurrentReadPositions(t *testing.T) {
	got := bookmarksAfterStep2(t, nil)
	if r := got[1].PendingInputs; len(got[0].PendingInputs.Windows) > 0 || !slices.Equal(r.OutputRows, bookmark.RangeSet(6, 9)) || !slices.Equal(r.Windows[0].WholeRows, bookmark.RangeSet(1, 4)) {
		t.Errorf("records after step 2 = %+v and %+v, want no windows in the first, and Pending %v and WholeRows %v in the second",
			got[0].PendingInputs, r, bookmark.RangeSet(6, 9), bookmark.RangeSet(1, 4))
	}
	for i := range got {
		got[i].Hash, got[i].PendingInputs, got[i].TracksInputs = 0, nil, false
	}
	want := []bookmark.Bookmark{
		{Lane: 0, Position: bookmark.Position{Row: 4}, FirstRow: 4, Rows: 2, WindowEnd: bookmark.FileRow{Row: 6}, Passed: 6},
		{Lane: 1, Position: bookmark.Position{Pass: 1}, FirstRow: 5, Rows: 4, WindowEnd: bookmark.FileRow{Row: 4}, Passed: 6},
	}
	if !slices.Equal(got, want) {
		t.Errorf("the bookmarks are %v, want %v", got, want)
	}
}

// TestResumeWithAndWithoutBookmarks checks that a resumed stream returns the same rows with or without bookmarks.
// Without them, it must replay its input from the beginning.
func TestResumeWithAndWithoutBookmarks(t *testing.T) {
	for _, c := range []struct {
		marks []bookmark.Bookmark
		first string // first row passed to the last rank's transform
	}{
		{bookmarksAfterStep2(t, keepName), "a0"},
		{nil, "b0"},
	} {
		ranks := openExample(t, 4, keepName)
		var once sync.Once
		var first string
		ranks[3].Transform = renameTransform(func(name string) string {
			once.Do(func() { first = name })
			return name
		})
		resumeRanks(ranks, 3, c.marks, false)
		if got, want := readStep(t, ranks, 3), "b0 | b1 | a1 | a2"; got != want {
			t.Errorf("with the bookmarks %v, step 3 has %s, want %s", c.marks, got, want)
		}
		if first != c.first {
			t.Errorf("with the bookmarks %v, lane 1 starts at %s, want %s", c.marks, first, c.first)
		}
	}
}

// TestResumeWithChangedTransform checks that a stream resumed with a different transform continues at the next
// undelivered row, and reports a change only if the transform affects a bookmarked window.
func TestResumeWithChangedTransform(t *testing.T) {
	replacing := func(old string) func(string) string { return strings.NewReplacer(old, "x").Replace }
	for _, c := range []struct {
		name    string
		rename  func(string) string
		step    int
		want    string
		changed bool
	}{
		{"no change", keepName, 3, "b0 b1 | a1 a2", false},
		{"all rows differ", strings.ToUpper, 3, "B0 B1 | A1 A2", true},
		{"a row of lane 1 differs", replacing("a2"), 3, "b0 b1 | a1 x", true},
		{"a row of lane 0 differs", replacing("a5"), 3, "b0 b1 | a1 a2", true},
		{"no current row differs", replacing("b1"), 3, "b0 x | a1 a2", false},
		{"a skipped step drops new rows", strings.ToUpper, 4, "B2 C0 | A3 A4", true},
	} {
		t.Run(c.name, func(t *testing.T) {
			ranks := openExample(t, 2, c.rename)
			resumeRanks(ranks, c.step, bookmarksAfterStep2(t, keepName), true)
			if got := readStep(t, ranks, c.step); got != c.want {
				t.Errorf("step %d has %s, want %s", c.step, got, c.want)
			}
			for rank, r := range ranks {
				if r.Changed() != c.changed {
					t.Errorf("on rank %d, Changed() = %v, want %v", rank, r.Changed(), c.changed)
				}
			}
		})
	}
}

// TestResumeWithoutPendingInputsSkipsRestOfWindow resumes a stream with a different transform, from bookmarks that do
// not record which input rows are pending. The stream must skip the rest of the current shuffle window.
func TestResumeWithoutPendingInputsSkipsRestOfWindow(t *testing.T) {
	marks := bookmarksAfterStep2(t, keepName)
	for i := range marks {
		marks[i].PendingInputs, marks[i].TracksInputs = nil, false
	}
	ranks := openExample(t, 2, strings.ToUpper)
	resumeRanks(ranks, 3, marks, true)
	if got, want := readStep(t, ranks, 3), "B0 B1 | A4 A5"; got != want {
		t.Errorf("step 3 has %s, want %s", got, want)
	}
}

func TestResumeRejectsUnsupportedTransformChanges(t *testing.T) {
	var calls atomic.Int64
	numbering := func(name string) string { return fmt.Sprint(name, calls.Add(1)) }
	marks := bookmarksAfterStep2(t, keepName)
	for _, c := range []struct {
		rename       func(string) string
		marks        []bookmark.Bookmark
		allowChanges bool
		row          int // row to request from lane 1
		want         string
	}{
		{strings.ToUpper, marks, false, 6, "has changed for the shuffle window"},
		{strings.ToUpper, marks, true, 5, "cannot rewind stream"},
		{numbering, marks, true, 6, "is not deterministic"},
	} {
		ranks := openExample(t, 2, c.rename)
		resumeRanks(ranks, 3, c.marks, c.allowChanges)
		err := ranks[1].Await(t.Context(), endless.LaneRows+c.row)
		if err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("Await returned error %v, want one containing %q", err, c.want)
		}
	}
}
