package gpu

import (
	"fmt"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/pinned"
	"github.com/shardfeed/shardfeed/pinned/cuda"
	"github.com/shardfeed/shardfeed/trainer"
	"github.com/shardfeed/shardfeed/trainer/cuda/internal/kernels"
	"github.com/shardfeed/shardfeed/trainer/internal/columns"
	"github.com/shardfeed/shardfeed/trainer/internal/modelstate"
	"github.com/shardfeed/shardfeed/trainer/nn"
)

// network runs a model's layers on one GPU.
//
// Layers do not submit work to the GPU directly. They schedule tasks, which flush then submits all at once. Errors
// are sticky, so layers need not check for them: after the first error, flush returns it and submits nothing.
type network struct {
	nn.Pass      // the current forward and backward pass
	e            *Engine
	net          []nn.Layer
	flatLayers   []nn.Layer // flattened snapshot of net, used to detect changes
	params       []*trainer.Param
	buffers      []*pinned.Mem // buffers to free when the network is discarded
	layers       *sequential   // GPU implementation of net
	currentLayer node
	tasks        []task
	err          error

	scaling columns.Uint8Scaling
	masks   *modelstate.Masks // nil unless a DDP runs the current pass

	// State of the backward pass.
	pending        []*trainer.Param // parameters that the backward pass has not reached yet
	firstTrainable int              // index of the first trainable parameter, or -1
	ready          func(param int)

	pixels, losses, dy       pinned.Mem
	convPatches, convOutputs pinned.Mem // im2col scratch buffers shared by all convolutions
	hostResult               pinned.Mem // page-locked buffer that receives outputs or losses
	raw, converted           pinned.Mem // page-locked buffers for convertOnHost
	hostSlab, hostDy         pinned.Mem // page-locked buffers for Model.lossAndGradient
}

// layer is the GPU counterpart of nn.Layer. Implementations may assume that nn.Check has validated the layer's
// configuration and the shape of the input x.
type layer interface {
	forward(n *network, x matrix) matrix
	gradient(n *network, dy matrix)
	backward(n *network, dy matrix) matrix
}

// matrix is a row-major float32 matrix in GPU memory.
type matrix struct {
	rows, cols int
	addr       uintptr
}

func (m matrix) len() int { return m.rows * m.cols }

// row returns the address of row i.
func (m matrix) row(i int) uintptr { return m.addr + uintptr(4*i*m.cols) }

// task is a GPU operation that a layer has scheduled, but that has not been submitted yet.
type task struct {
	layerName string
	enqueue   func(t *cuda.Thread) error
}

func newNetwork(e *Engine, net []nn.Layer, params []*trainer.Param) (*network, error) {
	layers, err := new(builder).buildSequential(net, false)
	if err != nil {
		return nil, err
	}
	return &network{e: e, net: slices.Clone(net), flatLayers: flattenLayers(net), params: params, layers: layers}, nil
}

// flattenLayers lists all layers in net depth-first, including nested layers. A nil entry marks the end of each
// sequence of layers, so that the result also captures the nesting.
func flattenLayers(net []nn.Layer) []nn.Layer {
	var all []nn.Layer
	for _, l := range net {
		all = append(all, l)
		if s, ok := l.(*nn.Sequential); ok && s != nil {
			all = append(all, flattenLayers(s.Net)...)
		}
		if r, ok := l.(*nn.Residual); ok && r != nil {
			all = append(all, flattenLayers(r.Main)...)
			all = append(all, flattenLayers(r.Shortcut)...)
		}
	}
	return append(all, nil)
}

// matches reports whether n was built for the given engine, layers and parameters.
func (n *network) matches(e *Engine, net []nn.Layer, params []*trainer.Param) bool {
	return n.e == e && slices.Equal(n.params, params) && slices.Equal(n.flatLayers, flattenLayers(net))
}

// anyShape is a placeholder layer that disables nn.Check's validation of the input shape. This works because nn.Check
// cannot infer the output shape of a layer type from another package.
type anyShape struct{ nn.ReLU }

// forward schedules the forward pass of x through all layers and returns the output. shape is the shape of one input
// row; it is not validated if x is empty.
func (n *network) forward(x matrix, shape []int) matrix {
	if x.rows == 0 {
		n.fail(nn.Check(append([]nn.Layer{new(anyShape)}, n.net...), shape))
		return n.layers.forward(n, x)
	}
	n.fail(nn.Check(n.net, shape))
	scores := n.layers.forward(n, x)
	if _, flat := n.net[len(n.net)-1].(*nn.Linear); !flat && n.err == nil {
		// The loss treats the scores as flat rows, as a Linear layer does. Check that no BatchNorm expects a
		// different shape.
		n.fail(nn.Check(append(slices.Clip(n.net), &nn.Linear{In: scores.cols, Out: 1}), shape))
	}
	return scores
}

// backward queues the backward pass for the output gradient dy. It calls ready with the index of each trainable
// parameter, in reverse order. Layers before the first trainable parameter are skipped.
func (n *network) backward(dy matrix, ready func(param int)) error {
	n.pending = n.params
	n.firstTrainable = slices.IndexFunc(n.params, isTrainable)
	n.ready = ready
	n.layers.backward(n, dy)
	return n.flush()
}

// reportGradients submits the scheduled tasks, removes count parameters from the end of n.pending, and calls n.ready
// for those that are trainable. Their gradient computations must already be scheduled.
func (n *network) reportGradients(count int) {
	if count == 0 || n.flush() != nil {
		return
	}
	for range count {
		last := len(n.pending) - 1
		if isTrainable(n.pending[last]) {
			n.ready(last)
		}
		n.pending = n.pending[:last]
	}
}

// isBackwardDone reports whether the backward pass can stop, because it has failed or has reached every trainable
// parameter.
func (n *network) isBackwardDone() bool {
	return n.err != nil || n.firstTrainable < 0 || len(n.pending) <= n.firstTrainable
}

// setCurrentLayer records that l is the layer being executed.
func (n *network) setCurrentLayer(l node) {
	n.currentLayer = l
	n.Layer = l.number
}

// fail records err, annotated with the current layer's name, unless err is nil or an error is already recorded.
func (n *network) fail(err error) {
	if n.err == nil && err != nil {
		n.err = wrapLayerError(n.currentLayer.name, err)
	}
}

func wrapLayerError(layer string, err error) error {
	if layer == "" {
		return err
	}
	return fmt.Errorf("gpu: layer %s: %w", layer, err)
}

// schedule adds a task for the next flush, which will call enqueue on the device's thread.
func (n *network) schedule(enqueue func(t *cuda.Thread) error) {
	n.tasks = append(n.tasks, task{n.currentLayer.name, enqueue})
}

// launch schedules a launch of the named kernel; see kernels.Set.Launch.
func (n *network) launch(kernel string, threads int, args ...any) {
	n.schedule(func(t *cuda.Thread) error { return n.e.kernels.Launch(t, t.Compute(), kernel, threads, args...) })
}

// matmulFunc is the type of the matrix multiplication methods of kernels.Set: NT, NN and TN.
type matmulFunc func(s *kernels.Set, t *cuda.Thread, c, a, b uintptr, m, n, k int) error

// multiply schedules the multiplication f of the matrices at GPU addresses a and b. The result at address c has shape
// rows×cols, and k is the inner dimension.
func (n *network) multiply(f matmulFunc, c, a, b uintptr, rows, cols, k int) {
	n.schedule(func(t *cuda.Thread) error { return f(n.e.kernels, t, c, a, b, rows, cols, k) })
}

// flush submits the scheduled tasks to the GPU without waiting for them. It returns the first error of the current
// pass.
func (n *network) flush() error {
	if n.err == nil && len(n.tasks) > 0 {
		n.err = n.e.Device.Do(n.submitTasks)
	}
	n.tasks = n.tasks[:0]
	return n.err
}

// flushAndWait submits the scheduled tasks and waits for the GPU to finish them. It reports whether it succeeded; if
// not, the error is in n.err.
func (n *network) flushAndWait() bool {
	if n.err == nil {
		n.err = n.e.runAndWait(n.Context, n.submitTasks)
	}
	n.tasks = n.tasks[:0]
	return n.err == nil
}

func (n *network) submitTasks(t *cuda.Thread) error {
	for _, w := range n.tasks {
		if err := w.enqueue(t); err != nil {
			return wrapLayerError(w.layerName, err)
		}
	}
	return nil
}

// trackBuffer registers m to be freed with the network. It must be called before m is grown to size bytes.
func (n *network) trackBuffer(m *pinned.Mem, size int) {
	if m.Len < size && !slices.Contains(n.buffers, m) {
		n.buffers = append(n.buffers, m)
	}
}

// deviceBuffer grows the GPU buffer m to at least size bytes and returns its address.
func (n *network) deviceBuffer(m *pinned.Mem, size int) uintptr {
	if 0 < m.Len && m.Len < size {
		n.flush() // scheduled tasks may use the memory that Grow frees
	}
	if n.err == nil {
		n.trackBuffer(m, size)
		n.fail(n.e.Grow(m, size))
	}
	return m.Addr
}

// hostBuffer grows the page-locked buffer m if necessary, and returns a slice of size bytes. It returns nil if the
// network has recorded an error.
func (n *network) hostBuffer(m *pinned.Mem, size int) []byte {
	if n.err == nil {
		n.trackBuffer(m, size)
		n.fail(n.e.GrowHost(m, size))
	}
	if n.err != nil {
		return nil
	}
	return m.Bytes[:size]
}

// allocMatrix returns an uninitialized rows×cols matrix backed by m, which it grows if necessary.
func (n *network) allocMatrix(m *pinned.Mem, rows, cols int) matrix {
	return matrix{rows, cols, n.deviceBuffer(m, 4*rows*cols)}
}

// column describes a batch column that is stored in GPU memory.
type column struct {
	batch.Field
	addr uintptr
}

// findColumn returns the named column of b. If the column is missing, the error mentions setting, a description of
// the model option that selects the column.
func findColumn(b *batch.Batch, name, setting string) (column, error) {
	if err := columns.Require(b, name, setting); err != nil {
		return column{}, fmt.Errorf("gpu: %w", err)
	}
	offset, f := b.Layout.Offset(name)
	return column{f, b.Addr + uintptr(offset)}, nil
}

// inputMatrix returns column c of b as a float32 matrix for the first layer, excluding padding rows. It divides pixels
// by 255.
func (n *network) inputMatrix(b *batch.Batch, c column) matrix {
	x := matrix{b.Rows(), c.Values(), c.addr}
	switch {
	case !columns.IsDenseNumeric(c.Field):
		n.fail(fmt.Errorf("gpu: invalid image column %v: must have a fixed shape and an integer, float32 or float64 type",
			c.Field))
	case c.Type == batch.Uint8 && n.isScaled(b, c):
		x = n.allocMatrix(&n.pixels, x.rows, x.cols)
		n.launch("pixels", x.len(), x.addr, c.addr)
	case c.Type != batch.Float32:
		x = n.allocMatrix(&n.pixels, x.rows, x.cols)
		n.convertOnHost(x, c)
	}
	return x
}

// isScaled reports whether the uint8 column c of b is divided by 255.
func (n *network) isScaled(b *batch.Batch, c column) bool {
	isScaled, err := n.scaling.IsScaled(modelstate.OfModel(n.params), b, c.Name, n.Train)
	if err != nil {
		n.fail(fmt.Errorf("gpu: %w", err))
	}
	return isScaled
}

// convertOnHost converts column c to float32 and stores it in x. The conversion runs on the CPU, so it blocks until
// the GPU has finished all earlier work.
func (n *network) convertOnHost(x matrix, c column) {
	raw := n.hostBuffer(&n.raw, x.len()*c.Type.Size())
	converted := n.hostBuffer(&n.converted, 4*x.len())
	n.schedule(func(t *cuda.Thread) error { return t.CopyOut(t.Compute(), raw, c.addr) })
	if !n.flushAndWait() {
		return
	}
	batch.Append(view[float32](converted)[:0], batch.Column{Field: c.Field, Rows: x.rows, Data: raw})
	n.schedule(func(t *cuda.Thread) error { return t.CopyIn(t.Compute(), x.addr, converted) })
}

// forwardResult holds the outputs and losses for one batch. The matrices stay on the GPU. losses, predictions and
// labels are copied to the host asynchronously, and are valid once the done event has completed.
type forwardResult struct {
	scores      matrix
	dy          matrix // the gradient of the loss with respect to the scores
	done        *cuda.Event
	losses      []float64
	predictions []int32 // the highest-scoring class for each row
	labels      batch.Column
}

// queueLoss schedules the computation of the cross-entropy loss and its gradient, and submits all scheduled tasks to
// the GPU. If labels is the zero value, the loss is 0.
func (n *network) queueLoss(scores matrix, labels column, scale float64) (r forwardResult, err error) {
	rows, size, signed := scores.rows, labels.Type.Size(), 0
	if labels.Type <= batch.Int64 {
		signed = 1
	}
	r.scores = scores
	r.dy = n.allocMatrix(&n.dy, rows, scores.cols)
	losses := n.deviceBuffer(&n.losses, 12*rows)
	host := n.hostBuffer(&n.hostResult, 24*rows)
	if n.err != nil {
		return r, n.flush()
	}
	r.losses, r.predictions = view[float64](host[:8*rows]), view[int32](host[8*rows:12*rows])
	r.labels = batch.Column{Field: labels.Field, Rows: rows, Data: host[16*rows:][:size*rows]}
	n.launch("cross_entropy", rows, losses, losses+uintptr(8*rows), r.dy.addr, scores.addr, labels.addr, size, signed, scale/float64(max(1, rows)), scores.cols)
	n.schedule(func(t *cuda.Thread) (err error) {
		if err = t.CopyOut(t.Compute(), host[:12*rows], losses); err != nil {
			return err
		}
		if err = t.CopyOut(t.Compute(), r.labels.Data, labels.addr); err != nil {
			return err
		}
		r.done, err = t.Record(t.Compute())
		return err
	})
	err = n.flush() // sets r.done
	return r, err
}
