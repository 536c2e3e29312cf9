// Infer runs a model on each image in a directory exactly once, on any number of ranks.
//
//	go build ./examples/infer
//	shardfeed launch --nproc 4 -- ./infer IMAGES OUT
//
// It writes one JSON line for each image to OUT/*.jsonl, with its "path" and either a "result" or
// an "error". Corrupt images never stop it. After a kill, the same command resumes from the last
// checkpoint, and discards later output. The number of ranks may change.
package main

import (
	"context"
	"log"
	"math"
	"os"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/pipeline"
	"github.com/shardfeed/shardfeed/pipeline/results"
	"github.com/shardfeed/shardfeed/shards"
	"github.com/shardfeed/shardfeed/trainer/ranks/local"
	"github.com/shardfeed/shardfeed/trainer/ranks/rendezvous"
)

const (
	globalBatch = 64 // images in a step of all ranks together, so that steps don't depend on their number
	side        = 64 // height and width of the model's input
)

// commitInterval is about how much work is repeated after a kill.
var commitInterval = time.Second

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
	means := make([]any, images.Rows())
	for row := range means {
		var mean [3]float64
		for i, value := range pixels[row*side*side*3:][:side*side*3] {
			mean[i%3] += float64(value) / (side * side)
		}
		means[row] = mean
	}
	return means
}

// run processes this rank's share of the images that have no line in dir yet.
func run(ctx context.Context, images, dir string, predict model) error {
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

	cfg := results.Config{Group: group, Interval: commitInterval}
	return results.Write(ctx, dir, data, cfg, func(ctx context.Context, b *batch.Batch) ([]line, error) {
		return linesOf(ctx, data, b, predict)
	})
}

// line is the output for one image.
type line struct {
	Path   string `json:"path"`
	Result any    `json:"result,omitempty"`
	Error  string `json:"error,omitempty"`
}

// linesOf returns one line for each row of b that is not padding, and one for each dropped image.
func linesOf(ctx context.Context, data *pipeline.Pipeline, b *batch.Batch, predict model) ([]line, error) {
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
	for i := range lines {
		lines[i].Path = origins[i][0].File
	}
	return lines, nil
}
