package nn

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/trainer"
	"github.com/shardfeed/shardfeed/trainer/internal/columns"
)

// LabelError reports a label that is not a valid class index.
type LabelError struct {
	Row     int // index of the row in the batch
	Label   int
	Classes int
}

// Error names the row, the label and the valid labels.
func (e *LabelError) Error() string {
	return fmt.Sprintf("nn: row %d has label %d, but the model has %d classes; labels must be between 0 and %d",
		e.Row, e.Label, e.Classes, e.Classes-1)
}

// Classifier is a neural network that is trained with softmax and
// cross-entropy. It is a trainer.Model.
//
// Step runs in training mode, and Evaluate and Predict run in evaluation mode. Unlike
// in PyTorch, you do not switch modes yourself.
//
// Evaluate, Predict and Logits are safe for concurrent use. The calls are serialized,
// including calls on other models that share the same layers. It is an error to share
// layers with a model that is training at the same time.
type Classifier struct {
	// Net has one output for each class. The program may change it between calls,
	// for example to replace the head. New parameters get their values from trainer.New or
	// trainer.Load, and training them needs a new DDP.
	Net []Layer
	// Image is the column with the input: integers, float32 or float64. uint8 is
	// divided by 255, but booleans are 0 and 1. "" means image. Convolutions need
	// the channels first: set Images.Planar in the pipeline.
	Image string
	// Label is the column with the number of the class, from 0. It can have any
	// integer type. A null without a fill value is an error. "" means label.
	Label string

	runner runner
	labels []int
	dy     Matrix // gradient with respect to the outputs
}

// Params returns the parameters of all layers in order of use.
func (c *Classifier) Params() []*trainer.Param { return c.runner.params.get(c.Net) }

// Init initializes all parameters from seed. Dropout uses the same seed.
// trainer.New calls Init after it has allocated the parameters.
func (c *Classifier) Init(seed uint64) error { return c.runner.init(c.Net, seed) }

// Step returns the mean cross-entropy of the batch and adds its gradient, as
// described at [trainer.Model]. It calls ready from the last trained parameter
// to the first.
//
// If a label is invalid, the error is a *[LabelError]. In this case, and after
// all other errors before the backward pass, no gradient has changed and ready
// was not called.
func (c *Classifier) Step(ctx context.Context, b *batch.Batch, scale float64, ready func(param int)) (loss float64, err error) {
	if err := c.runner.begin(ctx, c.Net, true); err != nil {
		return 0, err
	}
	defer c.runner.end()
	if loss, err = c.lossAndGradient(ctx, b, true, scale, nil); err != nil {
		return 0, err
	}
	return loss, c.runner.backward(c.Net, c.dy, ready)
}

// StepEmpty takes part in the communication of a Step without any rows, as
// described at [trainer.Model]. No gradient changes.
func (c *Classifier) StepEmpty(ctx context.Context, ready func(param int)) error {
	return c.runner.stepEmpty(ctx, c.Net, ready)
}

// Evaluate adds the results for a batch to score. Padding doesn't count. If it
// fails, score has not changed. Evaluate doesn't change the model, and needs no
// memory for gradients.
func (c *Classifier) Evaluate(ctx context.Context, b *batch.Batch, score *Score) error {
	if err := c.runner.begin(ctx, c.Net, false); err != nil {
		return err
	}
	defer c.runner.end()
	_, err := c.lossAndGradient(ctx, b, false, 0, score)
	return err
}

// Predict appends the predicted class of each row to classes. It leaves out
// padding. The batch needs no labels.
func (c *Classifier) Predict(ctx context.Context, b *batch.Batch, classes []int) ([]int, error) {
	if err := c.runner.begin(ctx, c.Net, false); err != nil {
		return classes, err
	}
	defer c.runner.end()
	y, err := c.forward(ctx, b, false)
	if err != nil {
		return classes, err
	}
	classes, err = columns.AppendClasses(classes, b, y.Data[:y.Rows*y.Cols])
	if err != nil {
		return classes, fmt.Errorf("nn: %w", err)
	}
	return classes, nil
}

// Logits appends the outputs of each row to values: one for each class. Their
// softmax gives the probabilities. It leaves out padding. The batch needs no
// labels.
func (c *Classifier) Logits(ctx context.Context, b *batch.Batch, values []float32) ([]float32, error) {
	if err := c.runner.begin(ctx, c.Net, false); err != nil {
		return values, err
	}
	defer c.runner.end()
	y, err := c.forward(ctx, b, false)
	if err != nil {
		return values, err
	}
	return append(values, y.Data[:y.Rows*y.Cols]...), nil
}

// forward runs the network on b's image column, and returns the logits for each row that is not padding.
func (c *Classifier) forward(ctx context.Context, b *batch.Batch, train bool) (Matrix, error) {
	column, err := hostColumn(b, cmp.Or(c.Image, "image"), "the Image field of an nn.Classifier")
	if err != nil {
		return Matrix{}, err
	}
	y, err := c.runner.run(ctx, c.Net, b, column, train)
	if err != nil {
		return Matrix{}, err
	}
	return y, c.runner.outputShape.checkChannelGrouping(flatShape(y.Cols))
}

// lossAndGradient runs the network on b, and returns the mean cross-entropy, ignoring padding rows. It stores the
// loss gradient, multiplied by scale, in c.dy. If score is not nil, it adds the loss and the per-class counts to
// score.
func (c *Classifier) lossAndGradient(ctx context.Context, b *batch.Batch, train bool, scale float64, score *Score) (loss float64, err error) {
	column, err := hostColumn(b, cmp.Or(c.Label, "label"), "the Label field of an nn.Classifier")
	if err != nil {
		return 0, err
	}
	if len(column.Shape) > 0 || column.Type >= batch.Float16 {
		return 0, fmt.Errorf("nn: invalid label column %v: must have one integer per row", column.Field)
	}
	c.labels = batch.Append(c.labels[:0], column)
	if err := columns.RejectNulls(b, column.Name, c.labels, 1); err != nil {
		return 0, fmt.Errorf("nn: %w", err)
	}
	scores, err := c.forward(ctx, b, train)
	if err != nil {
		return 0, err
	}
	labels := c.labels[:b.Rows()]
	for row, label := range labels {
		if label < 0 || label >= scores.Cols {
			return 0, &LabelError{row, label, scores.Cols}
		}
	}
	c.dy = c.dy.Resize(scores.Rows, scores.Cols)
	for i, label := range labels {
		row := scores.Row(i)
		loss += crossEntropy(row, label, scale/float64(scores.Rows), c.dy.Row(i))
		if score != nil {
			tally := score.tallyFor(label)
			tally.Rows++
			if columns.Argmax(row) == label {
				tally.Correct++
			}
		}
	}
	if score != nil {
		score.Loss += loss
	}
	return loss / float64(max(scores.Rows, 1)), nil
}

// crossEntropy returns -log softmax(scores)[label], and sets grad to its gradient multiplied by scale:
// scale·(softmax(scores) - onehot(label)). It subtracts the maximum score first to avoid overflow.
func crossEntropy(scores []float32, label int, scale float64, grad []float32) float64 {
	top := float64(slices.Max(scores))
	sum := 0.0
	for _, s := range scores {
		sum += math.Exp(float64(s) - top)
	}
	for j, s := range scores {
		p := math.Exp(float64(s)-top) / sum
		if j == label {
			p--
		}
		grad[j] = float32(scale * p)
	}
	return math.Log(sum) - (float64(scores[label]) - top)
}
