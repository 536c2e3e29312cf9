package cache

import (
	"context"
	"slices"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/storage/source"
	"github.com/shardfeed/shardfeed/internal/storage/source/progress"
	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

// TestWarmCacheReplaysWarnings checks that a dataset produces the same warnings with a warm cache as with a cold one,
// whether it is decoded eagerly or on demand.
func TestWarmCacheReplaysWarnings(t *testing.T) {
	defer func(n int64) { MaxEagerBytes = n }(MaxEagerBytes)
	for _, MaxEagerBytes = range []int64{0, 1 << 20} {
		reads := 0
		column := format.Column{Column: batch.Values("n", []int64{1}), Kind: ipcfile.Number}
		read := func(_ context.Context, notes note.Sink, write func([]format.Column) error) error {
			if reads++; reads == 1 {
				notes.Warn("a wrong guess")
				return format.ErrAgain
			}
			notes.Warn("header")
			notes.Warn("row")
			return write([]format.Column{column})
		}
		f := &format.Format{Name: "test", Open: func(_ context.Context, notes note.Sink, _ *format.Set) ([]format.Part, error) {
			notes.Warn("file")
			notes.Warn("header")
			return []format.Part{{Rows: 1, Bytes: 8, Columns: []format.Column{column.Empty()}, Read: read}}, nil
		}}
		dir := t.TempDir()
		for range 2 {
			var got []string
			table, err := Open(t.Context(), "data", f, []source.File{{Name: "data"}}, Options{Dir: dir, Progress: func(progress.Report) {}, Notes: note.Show(func(s string) { got = append(got, s) })})
			if err != nil {
				t.Fatal(err)
			}
			_, err = table.Read(t.Context(), batch.Step{Samples: []int{0}})
			table.Close()
			if err != nil || reads != 2 || !slices.Equal(got, []string{"file", "header", "row"}) {
				t.Errorf("got warnings %q after %d reads, error %v; want file, header and row after 2 reads", got, reads, err)
			}
		}
	}
}
