//go:build cuda

package gpu

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/trainer"
	"github.com/shardfeed/shardfeed/trainer/nn"
)

// Classifier is nn.Classifier on a GPU, with the same layers, first values and
// dropout. Its batches come from a pinned.Feeder. Train it with a group of
// package nccl, which puts its parameters on an [Engine]. It serves one
// goroutine at a time.
type Classifier struct {
	// Net is the layers, in order. The last one's outputs are the scores of the
	// classes. Only layers of package nn run on a GPU.
	Net []nn.Layer
	// Image is the name of the column for the first layer: uint8, which is
	// divided by 255, or float32. "" means image. Convolutions need the channels
	// first: set Images.Planar in the pipeline.
	Image string
	// Label is the name of the column with the classes: one whole number a row,
	// from 0. "" means label.
	Label string

	host nn.Classifier // has the same layers, for parameters and first values
	seed uint64
	net  *network // nil before Init
}

// Params returns the parameters of all layers, in order.
func (c *Classifier) Params() []*trainer.Param {
	c.host.Net = c.Net
	return c.host.Params()
}

// Init sets the first values of all parameters, the same as nn.Classifier does.
// They must have memory on an Engine, which trainer.New gives them.
func (c *Classifier) Init(seed uint64) (err error) {
	params := c.Params()
	places := make([]trainer.Floats, len(params))
	var e *Engine
	for i, p := range params {
		on, ok := p.Value.Device().(*Engine)
		if !ok {
			return fmt.Errorf("gpu: parameter %s isn't on a GPU: train with a group of package nccl", p.Name)
		}
		e, places[i] = on, p.Value
	}
	if e == nil {
		return errors.New("gpu: the net has no parameters")
	}
	if c.net, err = newNetwork(e, c.Net); err != nil {
		return err
	}
	c.seed = seed
	for _, p := range params {
		p.Value = trainer.Floats{Host: make([]float32, p.Len())}
	}
	err = c.host.Init(seed)
	for i, p := range params {
		first := p.Value.Host
		if p.Value = places[i]; err == nil {
			err = p.Value.Write(first)
		}
	}
	return err
}

// Step adds scale times the gradient of the batch's mean cross-entropy, and
// returns that mean; see trainer.Model. It calls ready when the work for a
// gradient is queued.
//
// Step queues the backward pass before it knows the loss, so that the GPU
// doesn't wait for the host. So if a label is no class, which is a
// *nn.LabelError, some gradients have changed.
func (c *Classifier) Step(ctx context.Context, b *batch.Batch, scale float64, ready func(param int)) (loss float64, err error) {
	r, err := c.run(ctx, b, true, true, scale)
	defer r.end.Release()
	if err != nil {
		return 0, err
	}
	if err := c.net.backward(r.dy, c.Params(), ready); err != nil {
		return 0, err
	}
	if _, err := c.labels(ctx, r); err != nil {
		return 0, err
	}
	for _, l := range r.losses {
		loss += l
	}
	return loss / float64(max(1, b.Rows())), nil
}

// StepEmpty takes part in a step of the other ranks, without rows; see
// trainer.Model.
func (c *Classifier) StepEmpty(ctx context.Context, ready func(param int)) error {
	if err := c.begin(nn.Pass{Context: ctx, Train: true}); err != nil {
		return err
	}
	scores := c.net.forward(matrix{}, nil)
	if err := c.net.flush(); err != nil {
		return err
	}
	return c.net.backward(matrix{cols: scores.cols}, c.Params(), ready)
}

// Evaluate adds the batch to score, as nn.Classifier does. If it fails, score
// doesn't change.
func (c *Classifier) Evaluate(ctx context.Context, b *batch.Batch, score *nn.Score) error {
	r, err := c.run(ctx, b, false, true, 0)
	defer r.end.Release()
	if err != nil {
		return err
	}
	labels, err := c.labels(ctx, r)
	if err != nil {
		return err
	}
	for i, label := range labels {
		for len(score.Classes) <= label {
			score.Classes = append(score.Classes, nn.Tally{})
		}
		score.Classes[label].Rows++
		if int(r.best[i]) == label {
			score.Classes[label].Correct++
		}
		score.Loss += r.losses[i]
	}
	return nil
}

// Predict appends to classes the class with the highest score for each row that
// isn't padding. The batch needs no labels.
func (c *Classifier) Predict(ctx context.Context, b *batch.Batch, classes []int) ([]int, error) {
	r, err := c.run(ctx, b, false, false, 0)
	defer r.end.Release()
	if err == nil {
		err = c.net.e.Device.Wait(ctx, r.end)
	}
	if err != nil {
		return classes, err
	}
	for _, class := range r.best {
		classes = append(classes, int(class))
	}
	return classes, nil
}

// begin starts a pass through the net.
func (c *Classifier) begin(p nn.Pass) error {
	if p.Context.Err() != nil {
		return context.Cause(p.Context)
	}
	if c.net == nil {
		return errors.New("gpu: the model has no values yet: trainer.New or Init sets them")
	}
	p.Seed = c.seed
	c.net.Pass = p
	c.net.err = nil
	return nil
}

// run queues the forward pass and the loss of a batch. The caller releases the
// result's end, even if run fails.
func (c *Classifier) run(ctx context.Context, b *batch.Batch, train, labeled bool, scale float64) (result, error) {
	if err := c.begin(nn.Pass{Context: ctx, Train: train, Epoch: b.Epoch, Samples: b.Samples}); err != nil {
		return result{}, err
	}
	if b.Addr == 0 && b.Bytes() > 0 {
		return result{}, errors.New("gpu: the batch lies in the host's memory: take batches from a pinned.Feeder")
	}
	var labels column
	if labeled {
		if labels = columnOf(b, cmp.Or(c.Label, "label")); len(labels.Shape) > 0 || labels.Type >= batch.Float16 {
			return result{}, fmt.Errorf("gpu: the column %v can't be labels: they are one whole number a row", labels.Field)
		}
	}
	images := columnOf(b, cmp.Or(c.Image, "image"))
	x := c.net.image(images, b.Rows())
	return c.net.judge(c.net.forward(x, images.Shape), labels, scale)
}

// labels waits for the result of a batch and checks the labels.
func (c *Classifier) labels(ctx context.Context, r result) ([]int, error) {
	if err := c.net.e.Device.Wait(ctx, r.end); err != nil {
		return nil, err
	}
	labels := batch.Append([]int(nil), r.labels)
	for i, label := range labels {
		if label < 0 || label >= r.dy.cols {
			return nil, &nn.LabelError{Row: i, Label: label, Classes: r.dy.cols}
		}
	}
	return labels, nil
}

func trained(p *trainer.Param) bool { return p.Role == trainer.Trained }
