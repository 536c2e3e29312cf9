package loop

import (
	"cmp"
	"errors"
	"fmt"
	"math"

	"github.com/shardfeed/shardfeed/trainer/checkpoint"
	"github.com/shardfeed/shardfeed/trainer/nn"
)

// Metric says how good a model is, to find the best checkpoint. Checkpoints store
// its value, negated if Lower is set.
type Metric struct {
	// Name is stored in checkpoints. Values with different names are not compared.
	Name string
	// Value computes the metric from the score of Run.Test. Rank 0 calls it after
	// each evaluation and its Run.OnEpoch, if the run has checkpoints. NaN and
	// infinity are never best.
	Value func(nn.Score) float64
	// Lower says that lower values are better, as with a loss.
	Lower bool
}

// The usual metrics for [Run.Best].
var (
	Accuracy = Metric{Name: accuracyName, Value: accuracy}
	Loss     = Metric{Name: "loss", Value: meanLoss, Lower: true}
)

// accuracy is NaN if no row has a class.
func accuracy(s nn.Score) float64 {
	all := s.All()
	return float64(all.Correct) / float64(all.Rows)
}

// meanLoss is NaN for an empty score, since 0 would be the best loss.
func meanLoss(s nn.Score) float64 {
	if isEmpty(s) && s.Loss == 0 {
		return math.NaN()
	}
	return s.MeanLoss()
}

// accuracyName is stored as "", since old checkpoints have an accuracy and no name.
const accuracyName = "accuracy"

func (r *Run) checkBest() error {
	switch m := r.Best; {
	case m.Name == "" && m.Value == nil && !m.Lower:
	case m.Name == "" || m.Value == nil:
		return errors.New("loop: Run.Best is incomplete; set both Name and Value, or use loop.Accuracy or loop.Loss")
	case r.Test == nil:
		return errors.New("loop: Run.Best requires an evaluation dataset; set Run.Test")
	}
	return nil
}

// ranking is what rank 0 knows of the metrics so far.
type ranking struct {
	classifies         bool   // a row was classified correctly
	metricBeforeResume string // the newest metric before the resume, until there is a newer one
}

// readRanking returns the ranking of the checkpoints in dir.
func readRanking(dir string) (r ranking, err error) {
	steps, err := checkpoint.Steps(dir)
	if err != nil {
		return r, err
	}
	for _, step := range steps {
		c, err := checkpoint.Peek(dir, fmt.Sprintf("step-%d", step), nil)
		if err != nil {
			return r, err
		}
		// An accuracy of 0 ranks nothing. Old checkpoints of regressions have it.
		if c.Metric == nil || c.MetricName == "" && *c.Metric == 0 {
			continue
		}
		r.classifies = r.classifies || c.MetricName == ""
		r.metricBeforeResume = cmp.Or(c.MetricName, accuracyName)
	}
	return r, nil
}

// metric returns Run.Best or its default.
func (t *training) metric() Metric {
	if t.Best.Value != nil {
		return t.Best
	}
	if t.ranking.classifies || t.result.Score.All().Correct > 0 {
		t.ranking.classifies = true
		return Accuracy
	}
	return Loss
}

// measure returns the metric of the last evaluation and its name, as checkpoints
// store them. The metric is nil if it is not finite.
func (t *training) measure() (*float64, string) {
	m := t.metric()
	value := m.Value(t.result.Score)
	if !finite(value) {
		message := "the metric is not finite, so this checkpoint cannot be selected as the best one"
		if m.Name == accuracyName && len(t.result.Score.Classes) == 0 {
			message += "; accuracy is undefined because the model reports no classes, as with a custom loss or a regression; " +
				"set Run.Best to loop.Loss"
		}
		t.Log.Warn(message, "metric", m.Name, "value", value)
		return nil, ""
	}
	name := m.Name
	if m.Lower {
		value = -value
		name = "-" + name
	}
	if before := t.ranking.metricBeforeResume; before != "" && before != name {
		t.Log.Warn("Run.Best uses a different metric than the run being resumed, "+
			"so the best checkpoint will be chosen from new checkpoints only; "+
			"to include earlier checkpoints, set Run.Best to the previous metric", "before", before, "now", name)
	}
	t.ranking.metricBeforeResume = ""
	if name == accuracyName {
		name = ""
	}
	return &value, name
}
