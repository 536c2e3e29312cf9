package images_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/loader"
	"github.com/shardfeed/shardfeed/sampler"
	"github.com/shardfeed/shardfeed/shards"
	"github.com/shardfeed/shardfeed/shards/images"
)

// Read JPEG files from shards, and get batches of images for training.
func Example() {
	temp, err := os.MkdirTemp("", "")
	if err != nil {
		fmt.Println(err)
		return
	}
	defer os.RemoveAll(temp)
	dir := filepath.Join(temp, "photos")
	if err := writePhotos(dir); err != nil {
		fmt.Println(err)
		return
	}

	table, err := shards.Open(dir, shards.Options{})
	if err != nil {
		fmt.Println(err)
		return
	}
	defer table.Close()
	random := func(epoch, sample int) *rand.Rand { return sampler.Rand(1, epoch, sample) }
	decoder := images.Decoder{
		Column: "image", Height: 64, Width: 64,
		Crop: images.Random(random), Flip: random,
	}
	order := sampler.Distributed{Order: sampler.Shuffled(table.Len()), Global: 4}
	batches := loader.New(order.Batches(), decoder.Fetch(table.Read), loader.Config{})
	for b, err := range batches.Epoch(context.Background(), 0, 0) {
		if err != nil {
			fmt.Println(err)
			return
		}
		fmt.Println(len(b.Samples), b.Layout.Fields())
	}
	// Output:
	// 4 [image uint8[64 64 3] label int32]
	// 4 [image uint8[64 64 3] label int32]
}

// writePhotos writes 8 JPEG files and their labels.
func writePhotos(dir string) error {
	var files [][]byte
	for _, name := range []string{"q50.420", "gray"} {
		file, err := os.ReadFile("../../internal/images/testdata/good/" + name + ".jpeg")
		if err != nil {
			return err
		}
		files = append(files, file)
	}
	w, err := shards.Create(dir, shards.WriterConfig{})
	if err != nil {
		return err
	}
	defer w.Abort() // does nothing after Close
	for range 4 {
		if err := w.Write(batch.Ragged("image", files), batch.Values("label", []int32{0, 1})); err != nil {
			return err
		}
	}
	return w.Close()
}
