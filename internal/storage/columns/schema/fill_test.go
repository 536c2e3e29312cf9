package schema

import (
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

func TestFloat16FillValueWarnsIfRounded(t *testing.T) {
	for v, rounded := range map[float64]bool{7: false, 2049: true} {
		f, err := Selection{Fill: map[string]float64{Wildcard: v}}.NullFill(Column{Field: batch.Field{Name: "x", Type: batch.Float16}, Kind: "number"})
		if err != nil || len(f.Value) != 2 || (f.Warning != "") != rounded {
			t.Errorf("fill value %v: NullFill = %+v, %v, want 2 bytes and warning=%t", v, f, err, rounded)
		}
	}
}
