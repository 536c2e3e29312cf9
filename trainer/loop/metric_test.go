package loop_test

import (
	"context"
	"log/slog"
	"math"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/pipeline"
	"github.com/shardfeed/shardfeed/trainer"
	"github.com/shardfeed/shardfeed/trainer/checkpoint"
	"github.com/shardfeed/shardfeed/trainer/loop"
	"github.com/shardfeed/shardfeed/trainer/nn"
)

// stubEvalModel wraps a model and replaces its Evaluate method with the evaluate function.
type stubEvalModel struct {
	trainer.Model[*batch.Batch]
	evaluate func(*batch.Batch, *nn.Score)
}

func (m stubEvalModel) Evaluate(_ context.Context, b *batch.Batch, score *nn.Score) error {
	m.evaluate(b, score)
	return nil
}

// trainWithScores starts or resumes the run in dir, with Run.Epochs set to epochs. Each evaluation reports the next
// element of scores. It returns the logged warnings.
func trainWithScores(t *testing.T, dir string, epochs int, best loop.Metric, scores ...nn.Score) string {
	t.Helper()
	var log strings.Builder
	mustTrain(t, 1, func(_ int, r *loop.Run) {
		r.Checkpoint, r.Resume, r.Keep = dir, true, 1
		r.Epochs, r.Best = epochs, best
		r.Log = newWarningLogger(&log)
		r.Model = stubEvalModel{r.Model, func(_ *batch.Batch, s *nn.Score) { *s, scores = scores[0], scores[1:] }}
	})
	return log.String()
}

func newWarningLogger(to *strings.Builder) *slog.Logger {
	return slog.New(slog.NewTextHandler(to, &slog.HandlerOptions{Level: slog.LevelWarn}))
}

// checkBestCheckpoint checks that the best checkpoint in dir was saved after the given number of
// epochs, and has the given metric.
func checkBestCheckpoint(t *testing.T, dir string, epochs int, metric float64) {
	t.Helper()
	c, err := checkpoint.Peek(dir, checkpoint.Best, nil)
	if err != nil {
		t.Fatal(err)
	}
	if c.Step != 11*epochs || *c.Metric != metric {
		t.Errorf("the best is step %d with %v, want %d with %v", c.Step, *c.Metric, 11*epochs, metric)
	}
}

// classificationScore returns a Score for 10 rows, with the given total loss and number of
// correct predictions.
func classificationScore(loss float64, correct int) nn.Score {
	return nn.Score{Loss: loss, Classes: []nn.Tally{{Rows: 10, Correct: correct}}}
}

func TestBestCheckpointSelection(t *testing.T) {
	nan := math.NaN()
	correct := loop.Metric{Name: "correct", Value: func(s nn.Score) float64 { return float64(s.All().Correct) }, Lower: true}
	for name, c := range map[string]struct {
		best   loop.Metric
		scores []nn.Score
		want   float64 // the metric of the best checkpoint, which is always from the second epoch
	}{
		"classifier":      {scores: []nn.Score{classificationScore(1, 2), classificationScore(3, 5), classificationScore(2, 4)}, want: 0.5},
		"no correct rows": {scores: []nn.Score{classificationScore(1, 0), classificationScore(3, 5), classificationScore(0, 0)}, want: 0.5},
		"invented class":  {scores: []nn.Score{classificationScore(30, 0), classificationScore(10, 0), classificationScore(20, 0)}, want: -1},
		"rows":            {scores: []nn.Score{{Loss: 9, Rows: 2}, {Loss: 4, Rows: 2}, {Loss: 5, Rows: 2}}, want: -2},
		"only a loss":     {scores: []nn.Score{{Loss: 99}, {Loss: 74}, {Loss: 75}}, want: -2},
		"not finite":      {scores: []nn.Score{{Loss: nan}, {Loss: 74}, {Loss: math.Inf(-1)}}, want: -2},
		"no classes":      {loop.Accuracy, []nn.Score{classificationScore(1, 0), classificationScore(1, 5), {Loss: 1, Rows: 2}}, 0.5},
		"chosen loss":     {loop.Loss, []nn.Score{classificationScore(30, 9), classificationScore(10, 1), classificationScore(20, 5)}, -1},
		"own":             {correct, []nn.Score{classificationScore(1, 9), classificationScore(3, 2), classificationScore(2, 5)}, -2},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			warned := trainWithScores(t, dir, 2, c.best, c.scores[:2]...) + trainWithScores(t, dir, 3, c.best, c.scores[2])
			checkBestCheckpoint(t, dir, 2, c.want)
			unranked := map[string]int{"not finite": 2, "no classes": 1}[name]
			if strings.Count(warned, "\n") != unranked || strings.Count(warned, "cannot be selected as the best") != unranked {
				t.Errorf("want %d warnings, got %q", unranked, warned)
			}
			if strings.Contains(warned, "the model reports no classes") != (name == "no classes") {
				t.Errorf("the warning gives the wrong cause: %q", warned)
			}
		})
	}
}

func TestResumeWithNewMetricWarnsAndKeepsOldBestCheckpoint(t *testing.T) {
	dir := t.TempDir()
	trainWithScores(t, dir, 2, loop.Metric{}, classificationScore(1, 9), classificationScore(1, 1))
	warned := trainWithScores(t, dir, 5, loop.Loss, classificationScore(30, 1), classificationScore(20, 1), classificationScore(40, 1))
	if strings.Count(warned, "Run.Best uses a different metric") != 1 || !strings.Contains(warned, "before=accuracy now=-loss") {
		t.Errorf("warnings %q, want one with both metrics", warned)
	}
	checkBestCheckpoint(t, dir, 4, -2)
	steps, err := checkpoint.Steps(dir)
	if err != nil || !slices.Equal(steps, []int{11, 44, 55}) {
		t.Errorf("steps %v, %v, want the best by each metric and the last", steps, err)
	}
}

// Older releases saved regression checkpoints with an accuracy of 0, which ranks above any negated loss. After
// resuming from one, the best checkpoint must be selected by loss, without a warning.
func TestResumeFromLegacyRegressionCheckpoint(t *testing.T) {
	dir := t.TempDir()
	trainWithScores(t, dir, 1, loop.Accuracy, classificationScore(30, 0))
	warned := trainWithScores(t, dir, 3, loop.Metric{}, classificationScore(10, 0), classificationScore(20, 0))
	checkBestCheckpoint(t, dir, 2, -1)
	if warned != "" {
		t.Errorf("unexpected warnings: %s", warned)
	}
}

// The mean evaluation loss is correct even if the model does not count rows or skip padding itself.
func TestEvaluationCountsEachSampleOnce(t *testing.T) {
	for _, cfg := range []pipeline.Config{{}, {BatchSize: 1}, {BatchSize: 4}, {BatchSize: 5}} {
		got := mustTrain(t, 3, func(rank int, r *loop.Run) {
			r.Epochs = 1
			if cfg.BatchSize > 0 {
				r.Test = newPipeline(t, r.Test, pipeline.Config{BatchSize: cfg.BatchSize, Rank: rank, World: 3})
			}
			r.Model = stubEvalModel{r.Model, func(b *batch.Batch, s *nn.Score) {
				for _, sample := range b.Samples {
					s.Loss += float64(sample + 1)
				}
			}}
		})
		if got.Score.Rows != 37 || got.Score.MeanLoss() != 19 {
			t.Errorf("batch size %d: %+v, want 37 rows with a mean of 19", cfg.BatchSize, got.Score)
		}
	}
}

func TestLossMetricIsNaNForEmptyScore(t *testing.T) {
	if value := loop.Loss.Value(nn.Score{}); !math.IsNaN(value) {
		t.Errorf("the loss of no rows is %v", value)
	}
}
