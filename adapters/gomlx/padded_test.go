package gomlx_test

import (
	"context"
	"slices"
	"strings"
	"testing"

	"github.com/gomlx/compute"
	"github.com/gomlx/compute/dtypes"
	"github.com/gomlx/gomlx/core/graph"
	"github.com/gomlx/gomlx/ml/layers"
	"github.com/gomlx/gomlx/ml/model"
	"github.com/gomlx/gomlx/ml/train"
	"github.com/gomlx/gomlx/ml/train/loss"
	"github.com/gomlx/gomlx/ml/train/optimizer"

	"github.com/shardfeed/shardfeed/adapters/gomlx"
	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/pipeline"
	"github.com/shardfeed/shardfeed/shards"
)

// reviewDataset is a synthetic dataset of texts that are 1 to 128 tokens long. Each occurrence of token 1 lowers the
// text's score, and each occurrence of token 2 raises it.
type reviewDataset struct{}

func (reviewDataset) Len() int { return 128 }

func (reviewDataset) Read(_ context.Context, step batch.Step) (*batch.Batch, error) {
	var texts [][]int32
	var scores []float32
	for _, n := range step.Samples {
		texts = append(texts, slices.Repeat([]int32{int32(1 + n%2)}, n+1))
		scores = append(scores, float32((n%2*2-1)*(n+1))/64)
	}
	return batch.From(step, batch.Ragged("tokens", texts), batch.Values("score", scores, 1))
}

// trainOnReviews trains a bag-of-words model for 500 steps with the given Options.PadMultiple, and returns the final
// loss.
func trainOnReviews(t *testing.T, padMultiple int) (float32, error) {
	padding := shards.Options{Pad: map[string]float64{"tokens": 0}, PadMultiple: padMultiple}
	p, err := pipeline.Own("reviews", reviewDataset{}).Open(t.Context(), pipeline.Config{BatchSize: 4, Options: padding})
	if err != nil {
		t.Fatal(err)
	}
	defer p.Close()
	data := &gomlx.Dataset{Epoch: p.Epoch, Inputs: []string{"tokens"}, Labels: []string{"score"}, Endless: true}
	bagOfWords := func(scope *model.Scope, _ any, inputs []*graph.Node) []*graph.Node {
		words := layers.Embedding(scope, inputs[0], dtypes.Float32, 3, 1)
		return []*graph.Node{graph.DivScalar(graph.ReduceSum(words, 1), 64)}
	}
	adam := optimizer.Adam().LearningRate(0.05).Done()
	trainer := train.NewTrainer(compute.MustNew(), model.NewStore(), bagOfWords, loss.MeanSquaredError, adam, nil, nil)
	metrics, err := train.NewLoop(trainer).RunSteps(data, 500)
	if err != nil {
		return 0, err
	}
	return metrics[0].Value().(float32), nil
}

func TestTrainsOnPaddedText(t *testing.T) {
	if last, err := trainOnReviews(t, 32); err != nil || !(last < 0.001) {
		t.Errorf("got the loss %v and the error %v, want a loss below 0.001", last, err)
	}
	if _, err := trainOnReviews(t, 0); err == nil || !strings.Contains(err.Error(), "cache") {
		t.Errorf("without PadMultiple, got %v, want GoMLX's cache of shapes to be full", err)
	}
}
