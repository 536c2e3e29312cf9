package tally

import (
	"reflect"
	"testing"

	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

// newHistory returns a History for a run with 100 steps per epoch and 2 rows per step.
func newHistory() *History {
	return New(Plan{Steps: 100, Accumulation: 1, Ahead: 8, RowsBefore: func(at Position) []int { return []int{2 * (100*at.Epoch + at.Step)} }})
}

func TestHistoryCountsExactlyWithBoundedMemory(t *testing.T) {
	h := newHistory()
	step := Counts{{Rows: 1, Tokens: 7, Padding: 1}}
	at, ahead := Position{}, Position{}
	for range 5 {
		h.Record(ahead, step)
		ahead = h.After(ahead)
	}
	for delivered := 1; delivered <= 9000; delivered++ {
		h.Record(ahead, step)
		h.Record(at, step)
		ahead = h.After(ahead)
		if delivered%4000 == 0 { // skip a step that has already been read
			h.Record(ahead, step)
			at, ahead = h.After(at), h.After(ahead)
		}
		h.MarkDelivered(at)
		at = h.After(at)
		want := Counts{{All: 2 * delivered, Rows: delivered, Tokens: 7 * delivered, Padding: delivered}}
		if delivered%250 == 0 && !reflect.DeepEqual(h.At(at), want) {
			t.Fatalf("at %v, the counts are %v, want %v", at, h.At(at), want)
		}
	}
	if len(h.records) > 3*keptRecords {
		t.Errorf("the history keeps %d records, want at most %d", len(h.records), 3*keptRecords)
	}
}

func TestUnrecordedStepsMarkCountsAsIncomplete(t *testing.T) {
	if got, want := newHistory().At(Position{1, 5}), (Counts{{All: 210, Incomplete: true}}); !reflect.DeepEqual(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

// TestSavedCountsAreRedistributedAcrossRanks restores the counts of three ranks on two ranks, and checks that each
// saved count is assigned exactly once. It also covers missing and malformed counts. Checkpoints store this encoding,
// so the strings must not change.
func TestSavedCountsAreRedistributedAcrossRanks(t *testing.T) {
	saved, err := Parse("0:0.0 #0/3:10.c.2s.4,3.1 #2/3:10.c.2s.4,3.1 #1/3:10.c.2s.4,3 #0/3:10.c.2s.4,3.1", 3)
	if err != nil {
		t.Fatal(err)
	}
	for rank, want := range []string{"#0/2:10.o.5k.8,3.2,0.0", "#1/2:10.c.2s.4,3,0.0"} {
		if got := (RankCounts{Rank: rank, World: 2, Counts: saved.ShareOf(rank, 2)}).String(); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
	if share := saved[:2].ShareOf(0, 2); !share[0].Incomplete || share[0].All != 36 || share[2].Incomplete {
		t.Errorf("without the counts of rank 2, rank 0 has %v", share)
	}
	for _, damaged := range []string{"#", "#1/1:0", "#0/1:1.2.3", "#0/1:-1", "#0/1:1,1,1,1", "#0/1:1@2"} {
		if _, err := Parse(damaged, 3); err == nil {
			t.Errorf("%q is accepted", damaged)
		}
	}
}

func TestShareOfMatchesPackageDocExample(t *testing.T) {
	saved, err := Parse("#0/2:14.k.46.a #1/2:14.k.4b.5", 1)
	if err != nil {
		t.Fatal(err)
	}
	if got, want := saved.ShareOf(0, 1)[0], (Count{All: 40, Rows: 40, Tokens: 305, Padding: 15}); got != want {
		t.Errorf("a single rank takes over %+v, want %+v", got, want)
	}
	if got, want := saved.ShareOf(2, 3)[0], (Count{All: 40}); got != want {
		t.Errorf("the third of 3 ranks takes over %+v, want %+v", got, want)
	}
}
