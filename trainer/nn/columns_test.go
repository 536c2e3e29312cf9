package nn

import (
	"slices"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
)

func TestNumericInputsAreConvertedToFloat32(t *testing.T) {
	for _, column := range []batch.Column{
		batch.Values("input", []int8{3, 100, 9}), batch.Values("input", []int16{3, 100, 9}),
		batch.Values("input", []int32{3, 100, 9}), batch.Values("input", []int64{3, 100, 9}),
		batch.Values("input", []uint16{3, 100, 9}), batch.Values("input", []uint32{3, 100, 9}),
		batch.Values("input", []uint64{3, 100, 9}), batch.Values("input", []float64{3, 100, 9}),
	} {
		y, err := new(Regressor).Predict(t.Context(), newPaddedBatch(t, column), nil)
		if err != nil || !slices.Equal(y, []float32{3, 100}) {
			t.Errorf("%v becomes %v, error %v", column.Field, y, err)
		}
	}
}

func TestUnfilledNullLabelsAndTargetsAreRejected(t *testing.T) {
	row := batch.Null{Row: true}
	for name, c := range map[string]struct {
		column string
		row    int
		null   batch.Null
		want   string
	}{
		"a label":             {"label", 1, row, `"label" is null in sample 1`},
		"a filled label":      {"label", 0, row, ""},
		"a label in padding":  {"label", 2, row, ""},
		"a target":            {"target", 1, row, `"target" is null in sample 1`},
		"a part of a target":  {"target", 0, batch.Null{Values: []bool{false, true}}, `"target" is null in sample 0`},
		"a filled part":       {"target", 0, batch.Null{Values: []bool{true, false}}, ""},
		"a target in padding": {"target", 2, row, ""},
		"an input":            {"image", 1, row, ""},
	} {
		b := newPaddedBatch(t, batch.Values("image", make([]float32, 6), 2), batch.Values("label", []int64{1, 0, 0}), batch.Values("target", []float32{5, 0, 0, 0, 0, 0}, 2))
		b.SetNull(c.column, c.row, c.null)
		reading := map[string][]string{"label": {"Step", "Evaluate"}, "target": {"Regressor.Step", "Regressor.Evaluate"}}[c.column]
		for method, err := range callAllMethods(t, newMLPClassifier(t, 2, 2).Net, b) {
			want := ""
			if slices.Contains(reading, method) {
				want = c.want
			}
			checkError(t, name+", "+method, err, want)
		}
	}
}
