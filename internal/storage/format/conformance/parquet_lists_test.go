package conformance_test

import (
	"path/filepath"
	"slices"
	"testing"

	writer "github.com/parquet-go/parquet-go"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/parquet"
	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// FuzzLists checks that list columns written by parquet-go are read back unchanged. Each input byte n appends a run
// of n equal values to the current row, after starting a new row if n is a multiple of 8.
func FuzzLists(f *testing.F) {
	f.Add([]byte{1, 2, 200, 0, 0, 255, 255, 3, 0, 5, 0, 99, 1, 98}, uint8(0))
	f.Add(slices.Repeat([]byte{250, 250, 250, 250, 250, 7, 0}, 5), uint8(201))
	f.Fuzz(func(t *testing.T, recipe []byte, pages uint8) {
		type row struct {
			Narrow []int32 `parquet:"narrow,dict"`
			Wide   []int64 `parquet:"wide,dict"`
			Plain  []int64 `parquet:"plain,list"`
		}
		rows := []row{{}}
		for _, n := range recipe {
			if n%8 == 0 {
				rows = append(rows, row{})
			}
			last := &rows[len(rows)-1]
			for range n {
				last.Narrow = append(last.Narrow, 70001*int32(n))
				last.Wide = append(last.Wide, 70001*int64(n))
			}
			last.Plain = last.Wide
		}
		name := filepath.Join(t.TempDir(), "lists.parquet")
		if err := writer.WriteFile(name, rows, writer.PageBufferSize(64+64*int(pages)), writer.DataPageVersion(1+int(pages%2))); err != nil {
			t.Fatal(err)
		}
		files, err := source.List(t.Context(), name)
		if err != nil {
			t.Fatal(err)
		}
		parts, err := parquet.Format.Parts(t.Context(), note.Discard, &format.Set{Files: files})
		if err != nil {
			t.Fatal(err)
		}
		err = parts[0].Read(t.Context(), note.Discard, func(columns []format.Column) error {
			for _, c := range columns {
				for i := range c.Rows {
					if got := batch.Append[int64](nil, c.Row(i)); !slices.Equal(got, rows[i].Wide) {
						t.Errorf("column %s has %v, want %v", c.Name, got, rows[i].Wide)
					}
				}
			}
			rows = rows[columns[0].Rows:]
			return nil
		})
		if err != nil || len(rows) > 0 {
			t.Fatalf("%d rows are missing: %v", len(rows), err)
		}
	})
}
