package augment_test

import (
	"fmt"
	"log"
	"os"

	"github.com/shardfeed/shardfeed/shards/images"
	"github.com/shardfeed/shardfeed/shards/images/augment"
)

func Example() {
	file, err := os.ReadFile("../../../internal/images/testdata/good/rgb8.png")
	if err != nil {
		log.Fatal(err)
	}
	recipe := images.Recipe{Ops: augment.List{
		augment.RandomResizedCrop{Height: 224, Width: 224},
		augment.RandAugment{},
		augment.ToFloats{},
		augment.RandomErasing{P: new(0.25)},
	}}
	var pixels []byte
	result, err := recipe.Run(file, 42, func(s augment.Shape) []byte {
		pixels = make([]byte, s.Len())
		return pixels
	})
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(result.Shape, len(pixels))
	// Output: {floats 3 224 224} 602112
}
