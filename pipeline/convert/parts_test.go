package convert

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"
)

// TestUnfinishedLegacyConversionIsRejected checks that Write neither continues nor deletes an unfinished conversion
// from an earlier version of shardfeed, which chose different column types. Write must succeed once
// its files are removed.
func TestUnfinishedLegacyConversionIsRejected(t *testing.T) {
	table, want := newSequenceTable(t, 10)
	parent := t.TempDir()
	out, hidden := filepath.Join(parent, "out"), filepath.Join(parent, ".out.parts")
	oldTable := filepath.Join(hidden, "0", "0", "table")
	plan := []byte(`{"options":"","files":"01","layout":"02","stamp":"03","listing":"04","typed":true}`)
	if err := errors.Join(os.MkdirAll(oldTable, 0o777), os.WriteFile(filepath.Join(hidden, "job.json"), plan, 0o666)); err != nil {
		t.Fatal(err)
	}
	_, err := Write(t.Context(), table, out, Options{Rows: 3, Part: 1, Parts: 2})
	checkErrorContains(t, err, hidden+" contains an unfinished conversion from an earlier version of shardfeed; finish the conversion with that version, or remove that path")
	if !exists(oldTable) {
		t.Error("the earlier table was removed")
	}

	if err := os.RemoveAll(hidden); err != nil {
		t.Fatal(err)
	}
	for part := range 2 {
		if _, err := Write(t.Context(), table, out, Options{Rows: 3, Part: part, Parts: 2}); err != nil {
			t.Fatal(err)
		}
	}
	if got := readValues(t, out); !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
