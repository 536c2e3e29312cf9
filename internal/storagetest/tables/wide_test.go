package tables_test

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/testsupport/long"
)

// A CSV file with 3000 columns is divided into shards at the same rows as in commit 462510b. The decoder combines
// several sections of a wide file into one block, and here a shard boundary falls inside a block.
func TestWideCSVShardBoundariesAreStable(t *testing.T) {
	long.Test(t)
	if testing.Short() {
		t.Skip("it decodes 128 MiB")
	}
	const rows, columns = 6000, 3000
	var text bytes.Buffer
	text.WriteString("kind,id")
	for c := range columns {
		fmt.Fprint(&text, ",c", c)
	}
	ones := bytes.Repeat([]byte(",1"), columns)
	for row := range rows {
		fmt.Fprintf(&text, "\n%c,%d%s", 'a'+row%3, row, ones)
	}
	name := filepath.Join(t.TempDir(), "wide.csv")
	if err := os.WriteFile(name, text.Bytes(), 0o666); err != nil {
		t.Fatal(err)
	}
	for _, types := range []map[string]string{nil, {"kind": "category"}} {
		table, err := storage.Open(name, storage.Options{Cache: t.TempDir(), Columns: []string{"id"}, Types: types})
		if err != nil {
			t.Fatal(err)
		}
		defer table.Close()
		if got, want := table.Rows(), []int{5632, 368}; !slices.Equal(got, want) {
			t.Errorf("types %v: the shards have %v rows, want %v", types, got, want)
		}
		step := batch.Step{Samples: make([]int, rows)}
		for i := range rows {
			step.Samples[i] = i
		}
		b, err := table.Read(context.Background(), step)
		if err != nil {
			t.Fatal(err)
		}
		if !slices.Equal(batch.Append[int](nil, b.Column("id")), step.Samples) {
			t.Errorf("types %v: the rows differ from those of the file", types)
		}
		b.Release()
	}
}
