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

// accuracy returns the fraction of rows that were classified correctly, or NaN if s contains no classification
// results.
func accuracy(s nn.Score) float64 {
	all := s.All()
	return float64(all.Correct) / float64(all.Rows)
}

// meanLoss returns the mean loss per row. For an empty score it returns NaN, because 0 would rank as the best loss.
func meanLoss(s nn.Score) float64 {
	if isEmptyScore(s) && s.Loss == 0 {
		return math.NaN()
	}
	return s.MeanLoss()
}

// accuracyName is the name of the Accuracy metric. Checkpoints store it as "".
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

// metricHistory summarizes earlier evaluations. Rank 0 uses it to choose the default metric, and to detect that a
// resumed run uses a different metric.
type metricHistory struct {
	isClassifier       bool   // whether any evaluation has classified a row correctly
	metricBeforeResume string // name of the last metric saved before resuming; cleared once a new one is computed
}

// readMetricHistory reconstructs the metric history from the checkpoints in dir.
func readMetricHistory(dir string) (r metricHistory, err error) {
	steps, err := checkpoint.Steps(dir)
	if err != nil {
		return r, err
	}
	for _, step := range steps {
		c, err := checkpoint.Peek(dir, fmt.Sprintf("step-%d", step), nil)
		if err != nil {
			return r, err
		}
		if !hasMetric(c) {
			continue
		}
		r.isClassifier = r.isClassifier || c.MetricName == ""
		r.metricBeforeResume = cmp.Or(c.MetricName, accuracyName)
	}
	return r, nil
}

// selectMetric returns Run.Best if it is set. Otherwise it returns Accuracy once the model has classified any row
// correctly, and Loss until then.
func (t *training) selectMetric() Metric {
	if t.Best.Value != nil {
		return t.Best
	}
	if t.metricHistory.isClassifier || t.result.Score.All().Correct > 0 {
		t.metricHistory.isClassifier = true
		return Accuracy
	}
	return Loss
}

// checkpointMetric returns the metric value and name to store in a checkpoint for the latest evaluation. The value is
// negated if lower is better, and is nil if it is NaN or infinite.
func (t *training) checkpointMetric() (*float64, string) {
	m := t.selectMetric()
	value := m.Value(t.result.Score)
	if !isFinite(value) {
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
	if before := t.metricHistory.metricBeforeResume; before != "" && before != name {
		t.Log.Warn("Run.Best uses a different metric than the run being resumed, "+
			"so the best checkpoint will be chosen from new checkpoints only; "+
			"to include earlier checkpoints, set Run.Best to the previous metric", "before", before, "now", name)
	}
	t.metricHistory.metricBeforeResume = ""
	if name == accuracyName {
		name = ""
	}
	return &value, name
}
