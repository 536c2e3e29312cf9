// Infer runs a model on each image in a directory exactly once, on any number of ranks.
//
//	go build ./examples/infer
//	shardfeed launch --nproc 4 -- ./infer IMAGES OUT
//
// It writes one JSON line for each image to OUT/*.jsonl, with its "path" and either a "result" or
// an "error". Corrupt images never stop it. After a kill, the same command resumes from the last
// step that all ranks have finished, and discards later output. The number of ranks may change.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"log"
	"math"
	"os"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/pipeline"
	"github.com/shardfeed/shardfeed/shards"
	"github.com/shardfeed/shardfeed/trainer/ranks/local"
	"github.com/shardfeed/shardfeed/trainer/ranks/rendezvous"
)

const (
	globalBatch = 64 // images in a step of all ranks together, so that steps don't depend on their number
	side        = 64 // height and width of the model's input
)

func main() {
	log.SetFlags(0)
	if len(os.Args) != 3 {
		log.Fatal("usage: shardfeed launch --nproc N -- infer IMAGES OUT")
	}
	if err := run(context.Background(), os.Args[1], os.Args[2], meanColor); err != nil {
		log.Fatal(err)
	}
}

// A model returns one result for each image of a batch.
type model func(images *batch.Batch) []any

// meanColor stands in for a real model. It returns the mean red, green and blue of each image.
func meanColor(images *batch.Batch) []any {
	pixels := batch.View[uint8](images.Column("image"))
	results := make([]any, images.Rows())
	for row := range results {
		var mean [3]float64
		for i, value := range pixels[row*side*side*3:][:side*side*3] {
			mean[i%3] += float64(value) / (side * side)
		}
		results[row] = mean
	}
	return results
}

// run processes this rank's share of the images that have no line in dir yet.
func run(ctx context.Context, images, dir string, predict model) (err error) {
	world, err := rendezvous.FromEnv()
	if err != nil {
		return err
	}
	group, err := local.Join(ctx, world)
	if err != nil {
		return err
	}
	defer group.Close()
	data, err := pipeline.Open(ctx, images, pipeline.Config{
		GlobalBatch: globalBatch,
		Rank:        world.Rank,
		World:       world.Size,
		Order:       "sequential",
		Images:      pipeline.Images{Height: side, Width: side},
		Options:     shards.Options{Columns: []string{"image"}, SkipBad: math.MaxInt},
		DropBad:     true,
	})
	if err != nil {
		return err
	}
	defer data.Close()

	saved, err := loadCheckpoint(dir)
	if err != nil {
		return err
	}
	epoch, skip, err := data.Resume(saved.Cursor) // fails if the images have changed
	if err != nil {
		return err
	}
	out, err := openOutput(ctx, group, dir, saved)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, out.file.Close()) }()
	for b, err := range data.Epochs(ctx, epoch, skip, 1) {
		if err != nil {
			return err
		}
		lines, err := linesOf(ctx, data, b, predict)
		if err != nil {
			return err
		}
		if err := out.commit(ctx, lines, data.Cursor(b.Step)); err != nil {
			return err
		}
	}
	return nil
}

// line is the output for one image.
type line struct {
	Path   string `json:"path"`
	Result any    `json:"result,omitempty"`
	Error  string `json:"error,omitempty"`
}

// linesOf returns the JSON lines of a batch: one for each row but padding, and one for each dropped image.
func linesOf(ctx context.Context, data *pipeline.Pipeline, b *batch.Batch, predict model) ([]byte, error) {
	if b.Rows()+len(b.Dropped) == 0 {
		return nil, nil
	}
	var lines []line
	var samples []int
	if b.Rows() > 0 {
		for row, result := range predict(b)[:b.Rows()] {
			lines = append(lines, line{Result: result})
			samples = append(samples, b.Samples[row])
		}
	}
	for _, bad := range b.Dropped {
		lines = append(lines, line{Error: bad.Err.Error()})
		samples = append(samples, bad.Sample)
	}
	origins, err := data.Origins(ctx, samples)
	if err != nil {
		return nil, err
	}
	var text []byte
	for i, l := range lines {
		l.Path = origins[i][0].File
		encoded, err := json.Marshal(l)
		if err != nil {
			return nil, err
		}
		text = append(append(text, encoded...), '\n')
	}
	return text, nil
}
