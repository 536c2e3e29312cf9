package images_test

import (
	"fmt"
	"image"
	"math/rand/v2"

	"github.com/shardfeed/shardfeed/sampler"
	"github.com/shardfeed/shardfeed/shards/images"
)

// Find the region that a decoder crops from an image, to move its bounding boxes in the same way.
func ExampleDecoder_Part() {
	decoder := images.Decoder{Column: "image", Height: 64, Width: 64, Crop: images.Center(0)}
	const epoch, sample = 0, 7
	part, flip, err := decoder.Part(image.Pt(400, 200), epoch, sample)
	if err != nil {
		fmt.Println(err)
		return
	}
	box := image.Rect(50, 20, 150, 80)
	fmt.Println(part, flip, box.Intersect(part).Sub(part.Min))
	// Output: (100,0)-(300,200) false (0,20)-(50,80)
}

// Crop a random square that covers a quarter of the image.
func ExampleRandomWithin() {
	random := func(epoch, sample int) *rand.Rand { return sampler.Rand(1, epoch, sample) }
	scale, ratio := [2]float64{0.25, 0.25}, [2]float64{1, 1}
	crop := images.RandomWithin(random, scale, ratio)
	const epoch, sample = 0, 7
	fmt.Println(crop(epoch, sample, image.Pt(200, 200), image.Pt(64, 64)).Size())
	// Output: (100,100)
}
