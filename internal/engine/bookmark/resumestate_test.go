package bookmark

import (
	"encoding/base64"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/storage"
	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

func TestParseBookmark(t *testing.T) {
	short := Bookmark{Lane: 1, Position: Position{Pass: 2, File: 3, Row: 36, Offset: 5}, FirstRow: 10, Rows: 7, Hash: 35, PackedLength: 64}
	long := short
	long.WindowEnd = FileRow{File: 4, Row: 11}
	long.PackedLength = 16
	long.Passed = 12
	const longWord = "1.2.3.10.5.a.7.z.4.b.g.c"
	if got := long.String(); got != longWord {
		t.Errorf("the bookmark is stored as %s, want %s", got, longWord)
	}
	for word, want := range map[string]Bookmark{longWord: long, "1.2.3.10.5.a.7.z": short} {
		if got, err := Parse(word, 64); got != want || err != nil {
			t.Errorf("%s gives %v and the error %v, want %v", word, got, err, want)
		}
	}
	for _, word := range []string{"", "1.2.3", longWord + ".0", "1.2.3.10.5.a.7.-1"} {
		if _, err := Parse(word, 0); err == nil {
			t.Errorf("%q is accepted", word)
		}
	}
}

// bookmarkForRows10To19 returns a bookmark that covers rows 10 to 19 of a lane, saved after training had consumed
// rowsConsumed rows.
func bookmarkForRows10To19(lane, rowsConsumed int) Bookmark {
	return Bookmark{Lane: lane, FirstRow: 10, Rows: 10, WindowEnd: FileRow{Row: 20}, Passed: rowsConsumed}
}

// Resuming a stream with a changed configuration (CheckExactRestart) requires complete, up-to-date
// bookmarks. Resuming without a new change (CheckResumable) also accepts stale ones. In all cases, the rank
// reads the first of two lanes.
func TestBookmarkRequirementsForResume(t *testing.T) {
	own := []Bookmark{bookmarkForRows10To19(0, 15)}
	both := []Bookmark{bookmarkForRows10To19(0, 15), bookmarkForRows10To19(1, 15)}
	for _, c := range []struct {
		name               string
		start              ResumeState
		passed             int
		canChange, canGoOn bool
	}{
		{"all lanes", ResumeState{Marks: both}, 15, true, true},
		{"nothing was read", ResumeState{}, 0, true, true},
		{"a lane is missing", ResumeState{Marks: own}, 15, false, false},
		{"a rank is missing", ResumeState{Marks: both, Coverage: Coverage{LacksRank: true}}, 15, false, false},
		{"the rank continues itself", ResumeState{Marks: own, OwnLanesOnly: true, Coverage: Coverage{LacksRank: true}}, 15, true, true},
		{"stale", ResumeState{Marks: both, Coverage: Coverage{Stale: true}}, 15, false, true},
		{"rows beyond the bookmarks", ResumeState{Marks: both}, 21, false, true},
		{"within the tolerance", ResumeState{Marks: both, Coverage: Coverage{Tolerance: 1}}, 21, true, true},
		{"known to be skipped", ResumeState{Marks: both, Coverage: Coverage{Exact: true}}, 50, true, true},
	} {
		st := c.start
		st.EndLane = 1
		st.Passed = []int{c.passed, c.passed}
		st.Reached = st.Passed
		if err := st.CheckExactRestart(); (err == nil) != c.canChange {
			t.Errorf("%s: CanChange returns %v", c.name, err)
		}
		if err := st.CheckResumable(); (err == nil) != c.canGoOn {
			t.Errorf("%s: CanGoOn returns %v", c.name, err)
		}
	}
}

// If training skipped steps, the cursor (rows 50 to 52) is ahead of the saved bookmark (rows 10 to 19). The restart
// position moves back to the bookmark only if the rows in between are known to have been skipped.
func TestRestartBeginsBeforeSkippedRows(t *testing.T) {
	for _, c := range []struct {
		name            string
		savedAt         int
		coverage        Coverage
		passed, reached int
	}{
		{"a skip after saving", 15, Coverage{}, 15, 20},
		{"a skip before saving", 50, Coverage{Exact: true}, 20, 20},
		{"perhaps a skip before saving", 50, Coverage{}, 50, 52},
		{"no skip, but stale bookmarks", 15, Coverage{Stale: true}, 50, 52},
	} {
		marks := List{bookmarkForRows10To19(0, c.savedAt)}
		st := ResumeState{Marks: marks, Coverage: c.coverage, Passed: []int{50}, Reached: []int{52}}
		if passed, reached := st.RewindToBookmarks().DeliveredBounds(0, marks); passed != c.passed || reached != c.reached {
			t.Errorf("%s: got %d and %d, want %d and %d", c.name, passed, reached, c.passed, c.reached)
		}
	}
}

// exampleBookmark returns a Bookmark whose optional PendingInputs and Backlog fields are populated.
func exampleBookmark() Bookmark {
	windows := []Selection{{
		Spans:     []storage.Span{{File: 2, Row: 7, Rows: 5}, {File: 4, Rows: 300}},
		WholeRows: IntSet{{0, 3}, {9, 10}, {200, 305}},
		Partial:   []PartialInput{{Positions: IntSet{{4, 6}}, Fingerprints: []uint32{1<<19 + 5, 77, 0}, Bits: 20, WholeDocuments: IntSet{{0, 1}}, Pieces: []Piece{{2, 4096, 12}}}},
	}}
	b := Bookmark{Lane: 3, Position: Position{RangesLeft: 1, Pass: 2}, FirstRow: 10, Rows: 7, TracksInputs: true, LaneCountChanges: 1}
	b.EarlierDrops, b.ChunkDrops = DropCounts{Skipped: 1, TooLong: 2, UncountedSkips: 3}, DropCounts{Skipped: 4, TooLong: 5}
	b.PendingInputs = PendingInputs{OutputRows: IntSet{{12, 13}, {15, 17}}, Windows: windows, Documents: 9, Omitted: DropCounts{Skipped: 6}, RestOfWindow: windows}.Encode()
	s := FileRange{Lanes: 8, Lane: 5, Pass: 2, From: FileRow{2, 7}, EndFile: 6, Partition: RowPartition{1 << 30, 9}, Windows: windows, PackedLength: 64}
	b.Backlog = Backlog{Ranges: []FileRange{s}, Next: Position{Pass: 3, File: 1, Row: 2}, UsedRowNumbers: IntSet{{11, 12}}}.ForCheckpoint(b)
	return b
}

// encodedExample is the serialized form of exampleBookmark. Existing checkpoints depend on this format.
const encodedExample = "3.2.0.0.0.a.7.0.0.0.0.0.1.1.1.2.3.4.5" +
	"/Y2kmxBnAJaSzQF8BpSKgqSAAFAATQAABaYAEAEaKPTYgzgEtJZoC-A0pFQVJAACgAJoAAAtMACACNCHJEj8" +
	"/QkzYg4AAAAEAAAAEUBBTYgzgEtJZoC-A0pFQVJAACgAJoAAAtMACACNImhmE0jK4"

func TestBookmarkEncodingIsStable(t *testing.T) {
	want := exampleBookmark()
	if got := want.String(); got != encodedExample || want.Size() != len(got) {
		t.Errorf("the bookmark is stored as %s", got)
	}
	if got, err := Parse(encodedExample, 0); !reflect.DeepEqual(got, want) || err != nil {
		t.Errorf("the word gives %+v and the error %v, want %+v", got, err, want)
	}
	for i := strings.Index(encodedExample, "/") + 1; i < len(encodedExample); i++ {
		if _, err := Parse(encodedExample[:i]+encodedExample[i+1:], 0); err == nil {
			t.Errorf("it is accepted without byte %d", i)
		}
	}
}

// FuzzPendingInputsAndBacklogs checks that every PendingInputs or Backlog that decodes successfully survives an
// encoding round trip. A valid checksum is added to the fuzzed payload, because nearly all inputs would
// otherwise be rejected.
func FuzzPendingInputsAndBacklogs(f *testing.F) {
	for _, text := range strings.Split(encodedExample, "/")[1:] {
		data, _ := base64.RawURLEncoding.DecodeString(text)
		f.Add(data)
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		text := encode(func(w *bitWriter) { w.data = slices.Clone(data) })
		var r, sameRecord PendingInputs
		if decode(text, r.readFrom) == nil && (decode(encode(r.writeTo), sameRecord.readFrom) != nil || !reflect.DeepEqual(r, sameRecord)) {
			t.Errorf("the record %+v is read back as %+v", r, sameRecord)
		}
		var b, sameBacklog Backlog
		if decode(text, b.readFrom) == nil && (decode(encode(b.writeTo), sameBacklog.readFrom) != nil || !reflect.DeepEqual(b, sameBacklog)) {
			t.Errorf("the backlog %+v is read back as %+v", b, sameBacklog)
		}
	})
}
