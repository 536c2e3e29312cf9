package format

import (
	"context"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// Of two files whose footers each fill the budget, only the newer one keeps its footer.
func TestDroppedFooterIsParsedOncePerPass(t *testing.T) {
	numParses, rows := map[string]int{}, []int{3, 5}
	parse := FooterParser(func(_ context.Context, _ note.Sink, in *File, _ *Set) (parts []Part, size int, err error) {
		numParses[in.Name]++
		for _, n := range rows {
			read := func(_ context.Context, notes note.Sink, write func([]Column) error) error {
				return write([]Column{Nulls("a", n)})
			}
			parts = append(parts, Part{Rows: n, Columns: []Column{Nulls("a", 0)}, Read: read})
		}
		return parts, footerBudget, nil
	})
	open := func(name string) []Part {
		parts, err := parse.Open(t.Context(), note.Discard, &File{source.File{Name: name}}, &Set{})
		if err != nil {
			t.Fatal(err)
		}
		return parts
	}
	older, newer := open("older"), open("newer")
	if &older[0].Columns[0] != &newer[1].Columns[0] {
		t.Error("the files have separate copies of the same columns")
	}
	for pass := 1; pass <= 2; pass++ {
		var got []int
		for _, p := range []Part{older[1], newer[0], older[0], newer[1]} {
			if err := p.Read(t.Context(), note.Discard, func(columns []Column) error { got = append(got, columns[0].Rows); return nil }); err != nil {
				t.Fatal(err)
			}
		}
		if want := []int{5, 3, 3, 5}; !slices.Equal(got, want) {
			t.Errorf("pass %d read blocks of %v rows, want %v", pass, got, want)
		}
		if numParses["older"] != 1+pass || numParses["newer"] != 1 {
			t.Errorf("after pass %d, the footers were parsed %v times, want %d for the older and 1 for the newer", pass, numParses, 1+pass)
		}
	}
	rows = []int{8}
	if err := older[1].Read(t.Context(), note.Discard, nil); err == nil || !strings.Contains(err.Error(), "older: the file was changed") {
		t.Errorf("reading a rewritten file returned the error %v", err)
	}
}
