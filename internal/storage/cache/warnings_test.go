package cache

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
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
		read := func(ctx context.Context, write func([]format.Column) error) error {
			if reads++; reads == 1 {
				format.Warn(ctx, "a wrong guess")
				return format.ErrAgain
			}
			format.Warn(ctx, "header")
			format.Warn(ctx, "row")
			return write([]format.Column{column})
		}
		f := &format.Format{Name: "test", Open: func(ctx context.Context, _ *format.Set) ([]format.Part, error) {
			format.Warn(ctx, "file")
			format.Warn(ctx, "header")
			return []format.Part{{Rows: 1, Bytes: 8, Columns: []format.Column{column.Empty()}, Read: read}}, nil
		}}
		dir := t.TempDir()
		for range 2 {
			var got []string
			table, err := Open(t.Context(), "data", f, []source.File{{Name: "data"}}, Options{Dir: dir, Progress: func(progress.Report) {}, Warn: func(s string) { got = append(got, s) }})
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

func TestSimilarWarningsAreLimited(t *testing.T) {
	var got []string
	warn := LimitWarnings(func(s string) { got = append(got, s) })
	for i := range 26 {
		warn([]string{fmt.Sprintf("%c.csv: line %d is a title", 'a'+i, i)})
	}
	warn([]string{"z.csv: another cause"})
	if len(got) != maxSimilar+1 || !strings.Contains(got[maxSimilar-1], "verify to list them all") {
		t.Errorf("got warnings %q, want %d, with advice to run verify in the last similar one", got, maxSimilar+1)
	}
}

func TestSimilarWarningsWithoutColonAreLimited(t *testing.T) {
	var got []string
	warn := LimitWarnings(func(s string) { got = append(got, s) })
	for i := range 26 {
		warn([]string{fmt.Sprintf("%c.bin has a header; remove it", 'a'+i)})
	}
	warn([]string{"z.bin is truncated; copy it again"})
	if len(got) != maxSimilar+1 {
		t.Errorf("got %d warnings, want %d: %q", len(got), maxSimilar+1, got)
	}
}
