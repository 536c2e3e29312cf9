package pipeline_test

import (
	"fmt"
	"log"
	"os"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/pipeline"
	"github.com/shardfeed/shardfeed/shards/images/augment"
)

func ExampleImages_augment() {
	training := pipeline.Images{
		Height: 224, Width: 224, Crop: "random", Flip: true,
		Planar: true, Type: batch.Float32,
		Augment: augment.List{
			augment.RandAugment{},
			augment.ColorJitter{Brightness: &augment.Range{0.6, 1.4}},
			augment.RandomErasing{P: new(0.25), Noise: true},
		},
	}
	// A training program assigns these options to Config.Images. You can also use them to decode a single file.
	decoder, err := training.Decoder(1)
	if err != nil {
		log.Fatal(err)
	}
	file, err := os.ReadFile("../internal/images/testdata/good/rgb8.png")
	if err != nil {
		log.Fatal(err)
	}
	floats := make([]byte, 3*224*224*4)
	fmt.Println(decoder.Decode(floats, file, 0, 0))
	// Output: <nil>
}
