package gpu

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/trainer"
	"github.com/shardfeed/shardfeed/trainer/internal/claim"
	"github.com/shardfeed/shardfeed/trainer/internal/columns"
	"github.com/shardfeed/shardfeed/trainer/nn"
)

var errHostBatch = errors.New("gpu: the batch is in host memory; use a pinned.Feeder to copy batches to the GPU")

// Classifier is nn.Classifier on a GPU, with the same layers, initial values and
// dropout. Its batches come from a pinned.Feeder. Train it with a group of
// package nccl, which puts its parameters on an [Engine]. To serve a checkpoint
// without a group, set Engine and call trainer.Load.
//
// Evaluate, Predict and Logits are safe for concurrent use; the calls are serialized.
type Classifier struct {
	// Net is the layers, in order. The last one's outputs are the scores of the
	// classes. Only layers of package nn run on a GPU. The program may change Net
	// between calls, as it may with an nn.Classifier.
	Net []nn.Layer
	// Image is the name of the column for the first layer: uint8, which is
	// divided by 255, or float32. Other integers and float64 are slower, since the
	// host converts them. "" means image. Convolutions need the channels first: set
	// Images.Planar in the pipeline.
	Image string
	// Label is the name of the column with the class indices: one integer per row, starting
	// at 0. The default is "label". A null without a fill value is an error.
	Label string
	// Engine is the GPU for a model that has no group, as in a server. Values that
	// are in host memory, as after trainer.Load, move there at the first call.
	// nil means the GPU that has the other values.
	Engine *Engine

	host nn.Classifier // has the same layers, for parameters and first values
	// initialized has the parameters at the last Init. A DDP knows only these.
	initialized []*trainer.Param
	seed        uint64
	holder      claim.Holder
	net         *network // nil before the first pass
}

// Params returns the parameters of all layers, in order.
func (c *Classifier) Params() []*trainer.Param {
	same := len(c.Net) == len(c.host.Net) && (len(c.Net) == 0 || &c.Net[0] == &c.host.Net[0])
	if !same { // other goroutines may read it
		c.host.Net = c.Net
	}
	return c.host.Params()
}

// Init initializes all parameters to the same values as nn.Classifier does.
// trainer.New and trainer.Load call it after they have allocated the parameters.
func (c *Classifier) Init(seed uint64) error {
	params := c.Params()
	if len(params) == 0 {
		return errNoParams
	}
	if err := checkAllocated(params); err != nil {
		return err
	}
	if trainsOnHost(params) {
		return fmt.Errorf("gpu: parameter %s is not on a GPU; train with a process group created by nccl.Join", params[0].Name)
	}
	if err := c.draw(params, seed); err != nil {
		return err
	}
	if _, err := new(builder).sequential(c.Net, false); err != nil {
		return err
	}
	c.initialized = params
	c.seed = seed
	return c.dropNetwork()
}

// draw computes the first values on the host, and writes them to params.
func (c *Classifier) draw(params []*trainer.Param, seed uint64) error {
	places := make([]trainer.Floats, len(params))
	for i, p := range params {
		places[i] = p.Value
	}
	for _, p := range params {
		p.Value = trainer.Floats{Host: make([]float32, p.Len())}
	}
	err := c.host.Init(seed)
	for i, p := range params {
		first := p.Value.Host
		p.Value = places[i]
		if err == nil {
			err = p.Value.Write(first)
		}
	}
	return err
}

// dropNetwork frees the memory of the passes so far.
func (c *Classifier) dropNetwork() error {
	old := c.net
	c.net = nil
	if old == nil {
		return nil
	}
	return old.e.release(old.held)
}

// Step adds scale times the gradient of the batch's mean cross-entropy, and
// returns that mean; see trainer.Model. It calls ready when the work for a
// gradient is queued.
//
// Step queues the backward pass before it knows the loss, so that the GPU
// does not wait for the host. As a result, some gradients have already changed when
// Step reports a null label or an out-of-range label (a *nn.LabelError).
func (c *Classifier) Step(ctx context.Context, b *batch.Batch, scale float64, ready func(param int)) (loss float64, err error) {
	if err := c.begin(ctx, b, true); err != nil {
		return 0, err
	}
	defer c.holder.End()
	r, err := c.run(b, true, scale)
	defer r.end.Release()
	if err != nil {
		return 0, err
	}
	if err := c.net.backward(r.dy, ready); err != nil {
		return 0, err
	}
	if _, err := c.labels(ctx, b, r); err != nil {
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
	if err := c.begin(ctx, new(batch.Batch), true); err != nil {
		return err
	}
	defer c.holder.End()
	scores := c.net.forward(matrix{}, nil)
	if err := c.net.flush(); err != nil {
		return err
	}
	return c.net.backward(matrix{cols: scores.cols}, ready)
}

// Evaluate adds the batch to score, as nn.Classifier does. If it fails, score
// doesn't change.
func (c *Classifier) Evaluate(ctx context.Context, b *batch.Batch, score *nn.Score) error {
	if err := c.begin(ctx, b, false); err != nil {
		return err
	}
	defer c.holder.End()
	r, err := c.run(b, true, 0)
	defer r.end.Release()
	if err != nil {
		return err
	}
	labels, err := c.labels(ctx, b, r)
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
	logits, err := c.Logits(ctx, b, nil)
	if err != nil {
		return classes, err
	}
	classes, err = columns.AppendClasses(classes, b, logits)
	if err != nil {
		return classes, fmt.Errorf("gpu: %w", err)
	}
	return classes, nil
}

// Logits appends the outputs of each row to values, as nn.Classifier does.
func (c *Classifier) Logits(ctx context.Context, b *batch.Batch, values []float32) ([]float32, error) {
	if err := c.begin(ctx, b, false); err != nil {
		return values, err
	}
	defer c.holder.End()
	r, err := c.run(b, false, 0)
	defer r.end.Release()
	if err == nil {
		err = c.net.e.Device.Wait(ctx, r.end)
	}
	if err != nil {
		return values, err
	}
	all := append(values, make([]float32, r.scores.len())...)
	if err := c.net.e.Read(all[len(values):], r.scores.addr); err != nil {
		return values, err
	}
	return all, nil
}

// begin claims the model, and starts a pass of b through the net. Unless it
// fails, the caller must end the claim.
func (c *Classifier) begin(ctx context.Context, b *batch.Batch, train bool) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	if err := c.holder.Begin(ctx, train); err != nil {
		return fmt.Errorf("gpu: %w", err)
	}
	if err := c.prepare(train); err != nil {
		c.holder.End()
		return err
	}
	c.net.Pass = nn.Pass{Context: ctx, Train: train, Seed: c.seed, Epoch: b.Epoch, Samples: b.Samples}
	c.net.err = nil
	return nil
}

// prepare checks that the model can run, and makes its network if there is none
// for the present layers.
func (c *Classifier) prepare(train bool) error {
	params := c.Params()
	if train && c.initialized != nil && !slices.Equal(params, c.initialized) {
		return errors.New("gpu: the model's parameter list changed after the model was initialized; " +
			"create a new trainer with trainer.New, and set trainer.Config.KeepWeights to keep the current weights")
	}
	if err := checkAllocated(params); err != nil {
		return err
	}
	if train {
		if err := checkGradients(params); err != nil {
			return err
		}
	}
	e, err := moveToGPU(params, c.Engine)
	if err != nil {
		return err
	}
	if c.net != nil && c.net.runs(e, c.Net, params) {
		return nil
	}
	if err := c.dropNetwork(); err != nil {
		return err
	}
	c.net, err = newNetwork(e, c.Net, params)
	return err
}

// run queues the forward pass and the loss of a batch. The caller releases the
// result's end, even if run fails.
func (c *Classifier) run(b *batch.Batch, labeled bool, scale float64) (result, error) {
	if b.Addr == 0 && b.Bytes() > 0 {
		return result{}, errHostBatch
	}
	images, err := columnOf(b, cmp.Or(c.Image, "image"), "the Image field of a gpu.Classifier")
	if err != nil {
		return result{}, err
	}
	var labels column
	if labeled {
		labels, err = columnOf(b, cmp.Or(c.Label, "label"), "the Label field of a gpu.Classifier")
		if err != nil {
			return result{}, err
		}
		if len(labels.Shape) > 0 || labels.Type >= batch.Float16 {
			return result{}, fmt.Errorf("gpu: invalid label column %v: must have one integer per row", labels.Field)
		}
	}
	x := c.net.image(b, images)
	return c.net.judge(c.net.forward(x, images.Shape), labels, scale)
}

// labels waits for the result of a batch and checks the labels.
func (c *Classifier) labels(ctx context.Context, b *batch.Batch, r result) ([]int, error) {
	if err := c.net.e.Device.Wait(ctx, r.end); err != nil {
		return nil, err
	}
	labels := batch.Append([]int(nil), r.labels)
	if err := columns.RefuseNulls(b, r.labels.Name, labels, 1); err != nil {
		return nil, fmt.Errorf("gpu: %w", err)
	}
	for i, label := range labels {
		if label < 0 || label >= r.dy.cols {
			return nil, &nn.LabelError{Row: i, Label: label, Classes: r.dy.cols}
		}
	}
	return labels, nil
}
