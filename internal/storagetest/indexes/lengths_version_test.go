package indexes_test

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storagetest"
)

// writeTokenFiles writes three Parquet files of 20 rows each, and returns their directory. Row i contains i%7 tokens.
func writeTokenFiles(t *testing.T) (dir string) {
	type row struct {
		Tokens []int32 `parquet:"tokens,list"`
	}
	dir = t.TempDir()
	for file := range 3 {
		var rows []row
		for i := range 20 {
			rows = append(rows, row{make([]int32, (20*file+i)%7)})
		}
		if err := os.WriteFile(filepath.Join(dir, fmt.Sprint(file, ".parquet")), []byte(storagetest.EncodeParquet(t, rows...)), 0o666); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

// Table.LengthsIn returns the same sequence lengths as Read for a range of rows. It rejects an out-of-range row and
// a scalar column.
func TestLengthsIn(t *testing.T) {
	defer storagetest.SetMaxEagerBytes(0)()
	t.Cleanup(storagetest.SetMaxFiles(4))
	for _, dir := range []string{storagetest.NewRaggedTable(60).Write(t, 7, 3), writeTokenFiles(t)} {
		for _, most := range []int{0, 3} {
			s := storagetest.MustOpen(t, dir, storage.Options{MaxLength: most, Cache: t.TempDir()})
			var group sync.WaitGroup
			for _, span := range [][2]int{{0, 60}, {5, 6}, {19, 41}, {60, 60}} {
				group.Go(func() {
					got, err := s.LengthsIn(t.Context(), "tokens", span[0], span[1])
					var want []int
					for row := span[0]; row < span[1]; row++ {
						step := storagetest.AllRowsStep(s)
						step.Samples = []int{row}
						b, err := s.Read(t.Context(), step)
						if err != nil {
							t.Error(err)
							return
						}
						want = append(want, int(b.Layout.At(b.Slab, 0).Offsets[1]))
						b.Release()
					}
					if err != nil || !slices.Equal(got, want) {
						t.Errorf("rows %v, at most %d: got %v, %v, want %v", span, most, got, err, want)
					}
				})
			}
			group.Wait()
		}
	}
	s := storagetest.MustOpen(t, storagetest.NewImageTable(9).Write(t, 5, 0), storage.Options{})
	if got, err := s.LengthsIn(t.Context(), "image", 4, 6); err != nil || !slices.Equal(got, []int{3, 3}) {
		t.Errorf("lists of a fixed size: got %v, %v", got, err)
	}
	if _, err := s.LengthsIn(t.Context(), "image", 4, 10); err == nil || !strings.Contains(err.Error(), "the dataset has 9 rows") {
		t.Errorf("too many rows: got %v", err)
	}
	if _, err := s.LengthsIn(t.Context(), "label", 0, 1); err == nil || !strings.Contains(err.Error(), `one of ["image"]`) {
		t.Errorf("scalar column: got %v, want an error that suggests the image column", err)
	}
}

// Table.Version changes with a file's modification time and with Options.MaxLength, but is the same for relative and
// absolute paths.
func TestTableVersionTracksFilesAndOptions(t *testing.T) {
	for _, dir := range []string{storagetest.NewRaggedTable(60).Write(t, 7, 3), writeTokenFiles(t)} {
		version := func(path string, most int) string {
			return storagetest.MustOpen(t, path, storage.Options{MaxLength: most, Cache: t.TempDir()}).Version()
		}
		first := version(dir, 0)
		t.Chdir(dir)
		if version(".", 0) != first {
			t.Errorf("%s: a relative path has another version", dir)
		}
		if version(dir, 3) == first {
			t.Errorf("%s: MaxLength keeps the version", dir)
		}
		if err := os.Chtimes(storagetest.MustGlob(t, dir, "*1.*")[0], time.Time{}, time.Unix(1e9, 0)); err != nil {
			t.Fatal(err)
		}
		if version(dir, 0) == first {
			t.Errorf("%s: a changed file keeps the version", dir)
		}
	}
}
