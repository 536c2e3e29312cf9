package tally

import (
	"reflect"
	"testing"
)

// newLedger returns a ledger whose epochs have 100 steps of 2 rows.
func newLedger() *History {
	return New(Plan{Steps: 100, Accumulation: 1, Ahead: 8, Taken: func(at Position) []int { return []int{2 * (100*at.Epoch + at.Step)} }})
}

func TestLedgerStaysSmallAndExact(t *testing.T) {
	l := newLedger()
	step := Counts{{Rows: 1, Tokens: 7, Padding: 1}}
	at, ahead := Position{}, Position{}
	for range 5 {
		l.Record(ahead, step)
		ahead = l.After(ahead)
	}
	for delivered := 1; delivered <= 9000; delivered++ {
		l.Record(ahead, step)
		l.Record(at, step)
		ahead = l.After(ahead)
		if delivered%4000 == 0 { // skips a step that was read
			l.Record(ahead, step)
			at, ahead = l.After(at), l.After(ahead)
		}
		l.Deliver(at)
		at = l.After(at)
		want := Counts{{All: 2 * delivered, Rows: delivered, Tokens: 7 * delivered, Padding: delivered}}
		if delivered%250 == 0 && !reflect.DeepEqual(l.At(at), want) {
			t.Fatalf("at %v, the counts are %v, want %v", at, l.At(at), want)
		}
	}
	if len(l.records) > 3*keptRecords {
		t.Errorf("it keeps %d records", len(l.records))
	}
}

func TestStepsThatWereNotReadLoseTheShare(t *testing.T) {
	if got, want := newLedger().At(Position{1, 5}), (Counts{{All: 210, Lost: true}}); !reflect.DeepEqual(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

// The words are a stored format.
func TestEachShareIsTakenOverOnce(t *testing.T) {
	words, err := Parse("0:0.0 #0/3:10.c.2s.4,3.1 #2/3:10.c.2s.4,3.1 #1/3:10.c.2s.4,3 #0/3:10.c.2s.4,3.1", 3)
	if err != nil {
		t.Fatal(err)
	}
	for rank, want := range []string{"#0/2:10.o.5k.8,3.2,0.0", "#1/2:10.c.2s.4,3,0.0"} {
		if got := (RankCounts{Rank: rank, World: 2, Counts: words.ShareOf(rank, 2)}).String(); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
	if share := words[:2].ShareOf(0, 2); !share[0].Lost || share[0].All != 36 || share[2].Lost {
		t.Errorf("without the word of rank 2, rank 0 has %v", share)
	}
	for _, damaged := range []string{"#", "#1/1:0", "#0/1:1.2.3", "#0/1:-1", "#0/1:1,1,1,1", "#0/1:1@2"} {
		if _, err := Parse(damaged, 3); err == nil {
			t.Errorf("%q is accepted", damaged)
		}
	}
}
