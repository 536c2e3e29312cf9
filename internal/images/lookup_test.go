package images_test

import (
	"bytes"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/images"
	"github.com/shardfeed/shardfeed/shards/images/augment"
)

var channelCounts = map[images.Mode]int{images.Gray: 1, images.RGB: 3, images.RGBA: 4}

// lookUp converts the 8-bit pixels of one image with d's lookup table.
func lookUp(d images.Decoder, pixels []byte) (floats []byte) {
	table, channels, size := d.LookupTable(), channelCounts[d.Mode], d.Type.Size()
	for i, v := range pixels {
		channel := i % channels
		if d.Planar {
			channel = i / (len(pixels) / channels)
		}
		floats = append(floats, table[(256*channel+int(v))*size:][:size]...)
	}
	return floats
}

// decodersWithTables returns a decoder for each floating-point type, mode and layout, with and without resizing.
func decodersWithTables() (all []images.Decoder) {
	mean, std := []float64{0.485, 0.456, 0.406, 0.3}, []float64{0.229, 0.224, 0.225, 0.7}
	for _, typ := range []batch.Type{batch.Float32, batch.Float16, batch.BFloat16} {
		for mode, n := range channelCounts {
			for _, planar := range []bool{false, true} {
				d := images.Decoder{Column: "image", Type: typ, Mode: mode, Planar: planar, Mean: mean[:n], Std: std[:n], Upright: true}
				resizing := d
				resizing.Height, resizing.Width, resizing.Crop = 7, 11, images.Center(0)
				all = append(all, d, resizing)
			}
		}
	}
	return all
}

// Each file must either give the decoder's floats through the table, or be decoded to floats because it has 16 bits.
func TestByteBatchesMatchFloats(t *testing.T) {
	entries, err := os.ReadDir("testdata/good")
	if err != nil {
		t.Fatal(err)
	}
	for _, entry := range entries {
		file, err := os.ReadFile("testdata/good/" + entry.Name())
		if err != nil {
			t.Fatal(err)
		}
		files, err := fetchFromFiles(nil, file)(t.Context(), batch.Step{Samples: []int{0}})
		if err != nil {
			t.Fatal(err)
		}
		for _, d := range decodersWithTables() {
			name := fmt.Sprintf("%s as %v %s, planar %t, height %d", entry.Name(), d.Type, d.Mode, d.Planar, d.Height)
			want, err := d.Batches(1)(t.Context(), files)
			if err != nil {
				t.Fatalf("%s: %v", name, err)
			}
			got, err := d.ByteBatches(1)(t.Context(), files, nil)
			if err != nil {
				t.Fatalf("%s: %v", name, err)
			}
			column := got.Column("image")
			if has16Bits := strings.Contains(entry.Name(), "16"); has16Bits == (column.Type == batch.Uint8) {
				t.Fatalf("%s: the batch has the type %v", name, column.Type)
			}
			floats := column.Data
			if column.Type == batch.Uint8 {
				floats = lookUp(d, column.Data)
			}
			if !bytes.Equal(floats, want.Column("image").Data) {
				t.Errorf("%s: the values differ from those of Batches", name)
			}
		}
	}
}

func TestNoLookupTable(t *testing.T) {
	for name, d := range map[string]images.Decoder{
		"bytes":   {},
		"uint16":  {Type: batch.Uint16},
		"labels":  {Type: batch.Float32, Mode: images.Labels},
		"erasing": {Type: batch.Float32, Augment: augment.List{augment.RandomErasing{}}},
		"NaN":     {Type: batch.BFloat16, Std: []float64{1e-44}},
	} {
		if table := d.LookupTable(); table != nil {
			t.Errorf("%s: got a table of %d bytes, want none", name, len(table))
		}
	}
}
