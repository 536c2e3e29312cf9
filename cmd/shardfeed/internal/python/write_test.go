package python

import (
	"context"
	"encoding/binary"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/testsupport/long"
	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

// The write command converts blocks of rows from stdin to shards. The second block changes column x to variable
// length, so the first block must be rewritten. Truncated input is an error and leaves no files.
func TestWriteConvertsBlocksToShards(t *testing.T) {
	numbers := func(values ...int32) string {
		data, _ := binary.Append(nil, binary.NativeEndian, values)
		return string(data)
	}
	header := func(rows, length int) string {
		const column = `{"name":%q,"pieces":[{"kind":"number","type":"int32","shape":%s,"rows":%d}]}`
		x := fmt.Sprintf(column, "x", fmt.Sprint([]int{length}), rows)
		return fmt.Sprintf(`{"rows":%d,"columns":[%s,%s]}`+"\n", rows, x, fmt.Sprintf(column, "y", "[]", rows))
	}
	input := "{}\n" + header(2, 2) + numbers(1, 2, 3, 4) + numbers(10, 20) + header(1, -1) + numbers(0, 1) + numbers(5) + numbers(30)
	parent := t.TempDir()
	dir := filepath.Join(parent, "out")
	write := func(input string) error {
		cmd := newWriteCommand()
		cmd.SetIn(strings.NewReader(input))
		cmd.SetContext(t.Context())
		return cmd.RunE(cmd, []string{dir})
	}

	for end := range input {
		if long.ShortOnWindows() && end%16 != 0 {
			continue
		}
		if err := write(input[:end]); err == nil {
			t.Fatalf("no error for the first %d bytes of the input", end)
		}
		if files, _ := os.ReadDir(parent); len(files) > 0 {
			t.Fatalf("the first %d bytes of the input left %v", end, files)
		}
	}

	if err := write(input + "{\"rows\":0}\n"); err != nil {
		t.Fatal(err)
	}
	table, err := storage.Open(dir, storage.Options{})
	if err != nil {
		t.Fatal(err)
	}
	defer table.Close()
	b, err := table.Read(context.Background(), batch.Step{Samples: []int{0, 1, 2}})
	if err != nil {
		t.Fatal(err)
	}
	defer b.Release()
	x, y := b.Column("x"), b.Column("y")
	if got := batch.View[int32](x); !slices.Equal(got, []int32{1, 2, 3, 4, 5}) || !slices.Equal(x.Offsets, []int32{0, 2, 4, 5}) {
		t.Errorf("x is %v with offsets %v, want [1 2 3 4 5] with offsets [0 2 4 5]", got, x.Offsets)
	}
	if got := batch.View[int32](y); !slices.Equal(got, []int32{10, 20, 30}) {
		t.Errorf("y is %v, want [10 20 30]", got)
	}
}
