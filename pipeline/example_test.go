package pipeline_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"image"
	"image/png"
	"log"
	"os"
	"path/filepath"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/pipeline"
	"github.com/shardfeed/shardfeed/sampler"
)

// numbers is a dataset of the given length, in which row i has the ID i.
type numbers int

func (n numbers) Len() int { return int(n) }
func (n numbers) Read(_ context.Context, step batch.Step) (*batch.Batch, error) {
	var values []int64
	for _, sample := range step.Samples {
		values = append(values, int64(sample))
	}
	return batch.From(step, batch.Values("id", values))
}

// This example stops a run after two steps, and resumes it with a different batch size.
func ExamplePipeline_Resume() {
	ctx := context.Background()
	var cursor sampler.Cursor // from the checkpoint, or zero
	for _, size := range []int{2, 4} {
		data, err := pipeline.New(numbers(10), pipeline.Config{BatchSize: size, Order: "sequential"})
		if err != nil {
			log.Fatal(err)
		}
		epoch, skip, err := data.Resume(cursor)
		if err != nil {
			log.Fatal(err)
		}
		for b, err := range data.Epochs(ctx, epoch, skip, 1) {
			if err != nil {
				log.Fatal(err)
			}
			fmt.Println(batch.View[int64](b.Column("id")))
			cursor = data.Cursor(b.Step) // save it as JSON, with the model
			if size == 2 && b.Index == 1 {
				break
			}
		}
	}
	// Output:
	// [0 1]
	// [2 3]
	// [4 5 6 7]
	// [8 9]
}

// words is a custom in-memory dataset with one word per row.
type words []string

func (w words) Len() int { return len(w) }

func (w words) Read(_ context.Context, step batch.Step) (*batch.Batch, error) {
	var texts [][]byte
	for _, sample := range step.Samples {
		texts = append(texts, []byte(w[sample]))
	}
	return batch.From(step, batch.Ragged("text", texts))
}

func ExampleNew() {
	data, err := pipeline.New(words{"ash", "elm", "oak", "yew"}, pipeline.Config{BatchSize: 2, Seed: 1})
	if err != nil {
		log.Fatal(err)
	}
	defer data.Close()
	for b, err := range data.Epochs(context.Background(), 0, 0, 2) { // each epoch is shuffled differently
		if err != nil {
			log.Fatal(err)
		}
		text := b.Column("text")
		fmt.Printf("epoch %d: %s %s\n", b.Epoch, text.Row(0).Data, text.Row(1).Data)
	}
	// Output:
	// epoch 0: yew oak
	// epoch 0: ash elm
	// epoch 1: yew ash
	// epoch 1: elm oak
}

// This example uses a Transform to drop long words, and to return the lengths of the remaining words.
func ExampleConfig_transform() {
	short := func(_ context.Context, b *batch.Batch) (*batch.Batch, error) {
		var kept []int
		var lengths []int64
		for row, sample := range b.Samples {
			n := len(b.Column("text").Row(row).Data)
			if n < 5 {
				kept = append(kept, sample)
				lengths = append(lengths, int64(n))
			}
		}
		return batch.From(batch.Step{Samples: kept}, batch.Values("length", lengths))
	}
	trees := words{"ash", "birch", "pine", "cedar", "larch", "yew"}
	data, err := pipeline.New(trees, pipeline.Config{BatchSize: 3, Order: "sequential", Transform: short})
	if err != nil {
		log.Fatal(err)
	}
	defer data.Close()
	for b, err := range data.Epoch(context.Background(), 0, 0) {
		if err != nil {
			log.Fatal(err)
		}
		fmt.Println("step", b.Index, b.Samples, batch.View[int64](b.Column("length")))
	}
	// Output:
	// step 0 [0 2] [3 4]
	// step 1 [5] [3]
}

// This example reads an image directory with one subdirectory per class, and yields normalized random crops in
// channels-first layout.
func ExampleConfig_images() {
	folder := writeBlackImages("cat/1.png", "cat/2.png", "dog/1.png")
	defer os.RemoveAll(folder)
	ctx := context.Background()
	data, err := pipeline.Open(ctx, folder, pipeline.Config{
		BatchSize: 3,
		Images: pipeline.Images{
			Height: 32, Width: 32, Crop: "random", Flip: true,
			Planar: true, // channels first, as nn.Conv2D and PyTorch expect
			Type:   batch.Float32, Mean: []float64{0.485, 0.456, 0.406}, Std: []float64{0.229, 0.224, 0.225},
		},
	})
	if err != nil {
		log.Fatal(err)
	}
	defer data.Close()
	for b, err := range data.Epoch(ctx, 0, 0) {
		if err != nil {
			log.Fatal(err)
		}
		images := b.Column("image")
		fmt.Println(images.Rows, images.Shape, len(batch.View[float32](images)), data.Columns()[1].Classes)
	}
	// Output:
	// 3 [3 32 32] 9216 [cat dog]
}

// writeBlackImages writes a black PNG image for each name to a new temporary directory, and returns the directory.
func writeBlackImages(names ...string) string {
	folder, err := os.MkdirTemp("", "photos")
	var file bytes.Buffer
	err = errors.Join(err, png.Encode(&file, image.NewRGBA(image.Rect(0, 0, 64, 48))))
	for _, name := range names {
		path := filepath.Join(folder, name)
		err = errors.Join(err, os.MkdirAll(filepath.Dir(path), 0o777), os.WriteFile(path, file.Bytes(), 0o666))
	}
	if err != nil {
		log.Fatal(err)
	}
	return folder
}
