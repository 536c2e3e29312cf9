package parquet

import (
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/parquet-go/parquet-go"

	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

func TestOnlyColumnsWithAVariantAreUnreadable(t *testing.T) {
	type event struct {
		ID      int64 `parquet:"id"`
		Payload any   `parquet:"payload,variant"`
	}
	type row struct {
		One       event            `parquet:"one"`
		List      []event          `parquet:"list,list"`
		Map       map[string]event `parquet:"map"`
		Lookalike int64            `parquet:"one.payload.size"`
	}
	name, e := filepath.Join(t.TempDir(), "a.parquet"), event{1, "text"}
	if err := parquet.WriteFile(name, []row{{e, []event{e}, map[string]event{"key": e}, 4}}); err != nil {
		t.Fatal(err)
	}
	files, err := source.List(t.Context(), name)
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		wanted format.Wanted
		whole  bool
		want   string
	}{
		{nil, false, "list.payload.metadata list.payload.value map one.payload.metadata one.payload.value"},
		{nil, true, "list map one"},
		{format.Wanted{"list.id", "one.id"}, false, ""},
		{format.Wanted{"one.payload.value"}, false, "one.payload.value"},
	} {
		set := &format.Set{Files: files, Mode: format.Mode{Whole: ipcfile.Whole{All: c.whole}}}
		set.Wanted = c.wanted
		parts, err := Format.Parts(t.Context(), note.Discard, set)
		if err != nil {
			t.Fatal(err)
		}
		var unreadable []string
		err = parts[0].Read(t.Context(), note.Discard, func(columns []format.Column) error {
			for _, column := range columns {
				if c.wanted.Has(column.Name) && strings.Contains(column.Fault, "VARIANT") {
					unreadable = append(unreadable, column.Name)
				}
			}
			return nil
		})
		slices.Sort(unreadable)
		if got := strings.Join(unreadable, " "); err != nil || got != c.want {
			t.Errorf("wanted %v, whole %v: got faults in %q and the error %v, want faults in %q", c.wanted, c.whole, got, err, c.want)
		}
	}
}
