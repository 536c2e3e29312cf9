package note

import (
	"encoding/json"
	"testing"

	"github.com/shardfeed/shardfeed/internal/rows/correction"
)

// TestStoredTextKeepsItsKind uses the text that released indexes contain.
func TestStoredTextKeepsItsKind(t *testing.T) {
	for stored, want := range map[string]Note{
		`"a.csv: blank lines are skipped"`:                                                           {Text: "a.csv: blank lines are skipped"},
		`"a.mds: it doesn't agree with index.json: too short; copy the data again"`:                  Mismatch("a.mds", "index.json", "too short"),
		`"a.tar: the name of a sample ends at its first dot, so rename files that have a dot in it"`: DottedName("a.tar"),
		`"changed since v0.12.0: links in a tar archive are now read"`:                               {Kind: KindCorrection, Correction: correction.TarLinks},
		`"changed since v0.12.0: since v0.14.0, a stray file beside the classes is no longer a row"`: {
			Kind: KindCorrection, Correction: correction.StrayFile,
		},
	} {
		var got Note
		if err := json.Unmarshal([]byte(stored), &got); err != nil || got != want {
			t.Errorf("%s was read as %#v (error: %v), want %#v", stored, got, err, want)
		}
		if text, err := json.Marshal(want); err != nil || string(text) != stored {
			t.Errorf("%#v was stored as %s (error: %v), want %s", want, text, err, stored)
		}
	}
}
