package loop

import "github.com/shardfeed/shardfeed/trainer/checkpoint"

// This file interprets the checkpoints of earlier releases.

// recordsEpochEnd reports whether c, which was saved at the end of an epoch, shows if that epoch has been evaluated.
// Earlier releases wrote no note, so only a metric proves it.
func recordsEpochEnd(c checkpoint.Checkpoint) bool {
	return c.Metric != nil || c.Notes[epochEndNote] != ""
}

// hasMetric reports whether c contains the result of an evaluation. Earlier releases saved an accuracy of 0 for
// regression models, which does not count.
func hasMetric(c checkpoint.Checkpoint) bool {
	return c.Metric != nil && (c.MetricName != "" || *c.Metric != 0)
}
