package tables_test

import (
	"bytes"
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/apache/arrow/go/v15/arrow"
	"github.com/apache/arrow/go/v15/arrow/array"
	"github.com/apache/arrow/go/v15/arrow/ipc"
	"github.com/apache/arrow/go/v15/arrow/memory"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storagetest"
)

// writeFlatTensors writes an Arrow stream with the column x, which has the given extension type and JSON rows.
func writeFlatTensors(t *testing.T, storage arrow.DataType, extension, parameters, rows string) string {
	metadata := arrow.NewMetadata([]string{"ARROW:extension:name", "ARROW:extension:metadata"}, []string{extension, parameters})
	schema := arrow.NewSchema([]arrow.Field{{Name: "x", Type: storage, Metadata: metadata}}, nil)
	column, _, err := array.FromJSON(memory.DefaultAllocator, storage, strings.NewReader(rows))
	if err != nil {
		t.Fatal(err)
	}
	var file bytes.Buffer
	w := ipc.NewWriter(&file, ipc.WithSchema(schema))
	if err := errors.Join(w.Write(array.NewRecord(schema, []arrow.Array{column}, int64(column.Len()))), w.Close()); err != nil {
		t.Fatal(err)
	}
	return storagetest.WriteFiles(t, t.TempDir(), map[string]string{"a.arrow": file.String()}) + "/a.arrow"
}

func TestTensorsHaveTheirDeclaredShape(t *testing.T) {
	fixed, variable := arrow.FixedSizeListOf(6, arrow.PrimitiveTypes.Int32), arrow.ListOf(arrow.PrimitiveTypes.Int32)
	stored := []int32{1, 2, 3, 4, 5, 6}
	for _, c := range []struct {
		storage               arrow.DataType
		extension, parameters string
		shape                 []int
		values                []int32
	}{
		{fixed, "arrow.fixed_shape_tensor", `{"shape":[2,3]}`, []int{2, 3}, stored},
		{fixed, "arrow.fixed_shape_tensor", `{"shape":[2,3],"permutation":[1,0]}`, []int{3, 2}, []int32{1, 4, 2, 5, 3, 6}},
		{variable, "ray.data.arrow_tensor", `[3, 2]`, []int{3, 2}, stored},
	} {
		table := storagetest.MustOpen(t, writeFlatTensors(t, c.storage, c.extension, c.parameters, "[[1,2,3,4,5,6]]"), storage.Options{Cache: t.TempDir()})
		b, err := table.Read(t.Context(), storagetest.AllRowsStep(table))
		if err != nil {
			t.Fatal(err)
		}
		if x := b.Column("x"); !slices.Equal(x.Shape, c.shape) || !slices.Equal(batch.View[int32](x), c.values) {
			t.Errorf("%s: got %v of shape %v, want %v of shape %v", c.parameters, batch.View[int32](x), x.Shape, c.values, c.shape)
		}
		if len(b.Traits.Corrections) != 1 {
			t.Errorf("%s: the corrections are %q, want one", c.parameters, b.Traits.Corrections)
		}
		b.Release()
	}
}

func TestTensorsThatContradictTheirShapeAreRefused(t *testing.T) {
	path := writeFlatTensors(t, arrow.ListOf(arrow.PrimitiveTypes.Int32), "ray.data.arrow_tensor", "[2, 2]", "[[1,2,3]]")
	if _, _, err := storagetest.ReadAllWithWarnings(t, path, storage.Options{}); err == nil || !strings.Contains(err.Error(), "not all of its lists have 4 values") {
		t.Errorf("got %v, want an error about the length of the lists", err)
	}
}
