package engine

import (
	"reflect"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/engine/imaging"
	"github.com/shardfeed/shardfeed/internal/images"
	"github.com/shardfeed/shardfeed/shards/images/augment"
)

// Images.options must copy every field of Images to imaging.Options. A field that isn't copied would be silently
// ignored.
func TestAllImageOptionsAreConverted(t *testing.T) {
	column := Images{
		Height: 1, Width: 2, Crop: "random", Scale: []float64{3}, Ratio: []float64{4}, Resize: 5, Flip: true,
		Planar: true, Interpolation: images.Nearest, Mode: images.Labels, Type: batch.Float32,
		Mean: []float64{6}, Std: []float64{7}, Augment: augment.List{nil}, Encoded: true,
	}
	shared := column
	shared.Columns = map[string]Images{"mask": column}
	converted := shared.options()
	for field, want := range reflect.ValueOf(shared).Fields() {
		if want.IsZero() {
			t.Fatalf("the test doesn't set Images.%s", field.Name)
		}
		if field.Name == "Columns" {
			continue
		}
		for _, options := range []imaging.Options{converted, converted.Columns["mask"]} {
			got := reflect.ValueOf(options).FieldByName(field.Name)
			if !got.IsValid() || !reflect.DeepEqual(got.Interface(), want.Interface()) {
				t.Errorf("Images.%s is %v, and became %v", field.Name, want, got)
			}
		}
	}
}
