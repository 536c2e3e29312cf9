package bench

import (
	"context"
	"iter"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/handle"
	"github.com/shardfeed/shardfeed/loader"
	"github.com/shardfeed/shardfeed/pipeline"
)

// A subject is the pipeline or plain loader being measured, opened with one setting. Its batches have the type T.
// The exported methods are those of engine.Pipeline.
type subject[T any] interface {
	Epoch(ctx context.Context, epoch, skip int) iter.Seq2[T, error]
	Epochs(ctx context.Context, first, skip, end int) iter.Seq2[T, error]
	Plan() loader.Plan
	Read(context.Context, batch.Step) (T, error)
	Prefetch() loader.Config
	LoaderConfig() loader.Config
	HasStreams() bool
	Stats() pipeline.Stats
	Close() error

	// stepsUpTo returns the number of steps in an epoch, or limit if there are more.
	stepsUpTo(limit int) int
	// statsWith is Stats for a trial that calls Read through its own loader, batches.
	statsWith(batches *loader.Loader[T]) pipeline.Stats
}

// A pipelineSubject is the subject of Measure.
type pipelineSubject struct{ *pipeline.Pipeline }

func (p pipelineSubject) HasStreams() bool { return handle.MustEngine[handle.Engine](p).HasStreams() }

func (p pipelineSubject) LoaderConfig() loader.Config {
	return handle.MustEngine[handle.Engine](p).LoaderConfig()
}

func (p pipelineSubject) stepsUpTo(limit int) int { return min(p.Steps(), limit) }

func (p pipelineSubject) statsWith(batches *loader.Loader[*batch.Batch]) pipeline.Stats {
	s := p.Stats()
	s.Stats = batches.Stats()
	s.Pace = batches.Pace()
	return s
}
