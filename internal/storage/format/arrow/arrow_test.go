package arrow

import (
	"path/filepath"
	"slices"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storagetest/parttest"
	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

// TestReadPolarsFile reads an Arrow file written by Polars, which omits the schema's length prefix. The file was
// generated with:
//
//	pl.DataFrame({"text": ["x", None, "a longer text than 12 bytes"], "number": [1, 2, 3],
//	  "list": [[1.5], [], [2.5, 3.5]]}).write_ipc("polars.arrow", compression="zstd")
func TestReadPolarsFile(t *testing.T) {
	parts, err := parttest.Open(Format, "../testdata/polars.arrow", format.Options{})
	if err != nil {
		t.Fatal(err)
	}
	columns, err := parttest.ReadAll(parts)
	if err != nil {
		t.Fatal(err)
	}
	text, list := columns[0], columns[2]
	if string(text.Data) != "xa longer text than 12 bytes" || !slices.Equal(text.Null, []bool{false, true, false}) {
		t.Errorf("the text is %q, and the nulls %v", text.Data, text.Null)
	}
	if got := batch.View[int64](columns[1].Column); !slices.Equal(got, []int64{1, 2, 3}) {
		t.Errorf("the numbers are %v", got)
	}
	if got := batch.View[float64](list.Column); !slices.Equal(got, []float64{1.5, 2.5, 3.5}) || !slices.Equal(list.Offsets, []int32{0, 1, 1, 3}) {
		t.Errorf("the lists are %v, with offsets %v", got, list.Offsets)
	}
}

func TestReadMalformedFiles(t *testing.T) {
	parttest.CheckMalformed(t, Format,
		"../testdata/views.arrow", "../testdata/polars.arrow",
		"../../testdata/valid/maps.arrow", "../../testdata/valid/deep.arrow", "../../testdata/valid/dictionaries.arrow",
		"../../testdata/huggingface/nulls/data-00000-of-00002.arrow", // Arrow IPC stream format
	)
}

// TestColumnProjectionMatchesFullRead checks that reading a single column returns the same values as reading the
// whole file. It uses Arrow files written by other libraries.
func TestColumnProjectionMatchesFullRead(t *testing.T) {
	names, _ := filepath.Glob("../../testdata/valid/*.arrow")
	compared := 0
	for _, name := range append(names, "../testdata/polars.arrow") {
		columns, err := parttest.Read(Format, name, format.Options{})
		if err != nil {
			continue // a few files contain unsupported column types
		}
		parttest.CheckWanted(t, columns, func(wanted format.Wanted) ([]format.Part, error) {
			return parttest.Open(Format, name, format.Options{Wanted: wanted})
		})
		compared += len(columns)
	}
	if compared < 50 {
		t.Errorf("only %d columns were compared", compared)
	}
}

func TestColumnProjectionOnCorruptFiles(t *testing.T) {
	parttest.CheckCorruptProjection(t, Format, "../testdata/views.arrow", "../testdata/table.feather")
}
