package storage_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/apache/arrow/go/v15/arrow"
	"github.com/apache/arrow/go/v15/arrow/array"
	"github.com/apache/arrow/go/v15/arrow/ipc"
	"github.com/apache/arrow/go/v15/arrow/memory"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage"
)

func TestBatchReportsNullListElements(t *testing.T) {
	schema := arrow.NewSchema([]arrow.Field{
		{Name: "list", Type: arrow.ListOf(arrow.PrimitiveTypes.Int32), Nullable: true},
		{Name: "pair", Type: arrow.FixedSizeListOf(2, arrow.PrimitiveTypes.Float32), Nullable: true},
	}, nil)
	rows := `[{"list": [1, 2], "pair": [1, 2]}, {"list": [3, null, 0], "pair": [null, 0]}, {"list": null, "pair": [3, null]}]`
	record, _, err := array.RecordFromJSON(memory.DefaultAllocator, schema, strings.NewReader(rows))
	if err != nil {
		t.Fatal(err)
	}
	name := filepath.Join(t.TempDir(), "a.arrow")
	file, err := os.Create(name)
	if err != nil {
		t.Fatal(err)
	}
	w := ipc.NewWriter(file, ipc.WithSchema(schema))
	if err := errors.Join(w.Write(record), w.Close(), file.Close()); err != nil {
		t.Fatal(err)
	}
	const want = "{true []} {false [false true]}; {false []} {false []}; {false [false true false]} {false [true false]}; "
	for _, opts := range []storage.Options{{Nulls: true}, {Nulls: true, MaxLength: 1, Fill: map[string]float64{"*": 9}, Pad: map[string]float64{"list": 0}}} {
		table, err := storage.Open(name, opts)
		if err != nil {
			t.Fatal(err)
		}
		defer table.Close()
		b, err := table.Read(t.Context(), batch.Step{Samples: []int{2, 0, 1}})
		if err != nil {
			t.Fatal(err)
		}
		got := ""
		for row := range b.Samples {
			got += fmt.Sprint(b.Null("list", row), b.Null("pair", row), "; ")
		}
		b.Release()
		if got != want {
			t.Errorf("%+v: nulls = %s, want %s", opts, got, want)
		}
	}
}
