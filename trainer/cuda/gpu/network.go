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
	"github.com/shardfeed/shardfeed/trainer/nn"
)

// network is the layers of a net on one GPU.
//
// Layers don't queue work on the GPU one piece at a time. They add it to a
// list, and flush queues the list at once. After an error, which flush returns,
// layers may go on: nothing more is queued.
type network struct {
	nn.Pass // the running one
	e       *Engine
	net     []nn.Layer
	outline []nn.Layer // of net when the network was made
	params  []*trainer.Param
	held    []*pinned.Mem // the memory of the network and its layers
	layers  *sequential   // net on the GPU
	running node
	work    []task
	err     error

	booleans columns.BooleanCheck

	// The backward pass.
	pending []*trainer.Param // those that it hasn't reached
	first   int              // the index of the first trained parameter
	ready   func(param int)

	pixels, losses, dy pinned.Mem
	lines, sides       pinned.Mem // scratch memory of all convolutions
	answer             pinned.Mem // page-locked
	raw, converted     pinned.Mem // page-locked; see convert
	hostSlab, hostDy   pinned.Mem // page-locked; see Model.lossAndGradient
}

// layer is a layer of package nn on a GPU; see nn.Layer. nn.Check has accepted
// its fields and the shape of x.
type layer interface {
	forward(n *network, x matrix) matrix
	gradient(n *network, dy matrix)
	backward(n *network, dy matrix) matrix
}

// matrix is rows of float32 values in the GPU's memory.
type matrix struct {
	rows, cols int
	addr       uintptr
}

func (m matrix) len() int { return m.rows * m.cols }

// row returns the address of row i.
func (m matrix) row(i int) uintptr { return m.addr + uintptr(4*i*m.cols) }

// task is a piece of work for the GPU.
type task struct {
	layer string
	queue func(t *cuda.Thread) error
}

func newNetwork(e *Engine, net []nn.Layer, params []*trainer.Param) (*network, error) {
	layers, err := new(builder).sequential(net, false)
	if err != nil {
		return nil, err
	}
	return &network{e: e, net: slices.Clone(net), outline: outlineOf(net), params: params, layers: layers}, nil
}

// outlineOf lists all layers of net, also the inner ones. nil ends each chain.
func outlineOf(net []nn.Layer) []nn.Layer {
	var all []nn.Layer
	for _, l := range net {
		all = append(all, l)
		if s, ok := l.(*nn.Sequential); ok && s != nil {
			all = append(all, outlineOf(s.Net)...)
		}
		if r, ok := l.(*nn.Residual); ok && r != nil {
			all = append(all, outlineOf(r.Main)...)
			all = append(all, outlineOf(r.Shortcut)...)
		}
	}
	return append(all, nil)
}

// runs reports whether n is the network for these layers and parameters on e.
func (n *network) runs(e *Engine, net []nn.Layer, params []*trainer.Param) bool {
	return n.e == e && slices.Equal(n.params, params) && slices.Equal(n.outline, outlineOf(net))
}

// anyShape stands for an input of unknown shape: nn.Check knows nothing about
// the output of a layer from another package.
type anyShape struct{ nn.ReLU }

// forward runs x through all layers. shape is the shape of a row. Without rows,
// any shape fits.
func (n *network) forward(x matrix, shape []int) matrix {
	if x.rows == 0 {
		n.fail(nn.Check(append([]nn.Layer{new(anyShape)}, n.net...), shape))
		return n.layers.forward(n, x)
	}
	n.fail(nn.Check(n.net, shape))
	scores := n.layers.forward(n, x)
	if _, flat := n.net[len(n.net)-1].(*nn.Linear); !flat && n.err == nil {
		// The loss takes the scores as a Linear would. Check tells if a BatchNorm disagrees.
		n.fail(nn.Check(append(slices.Clip(n.net), &nn.Linear{In: scores.cols, Out: 1}), shape))
	}
	return scores
}

// backward queues the gradients of all trained parameters, and calls ready from
// the last to the first. Below the first one nothing is computed.
func (n *network) backward(dy matrix, ready func(param int)) error {
	n.pending = n.params
	n.first = slices.IndexFunc(n.params, trained)
	n.ready = ready
	n.layers.backward(n, dy)
	return n.flush()
}

// report queues the list, which has the gradients of the last count pending
// parameters, and calls ready for the trained ones.
func (n *network) report(count int) {
	if count == 0 || n.flush() != nil {
		return
	}
	for range count {
		last := len(n.pending) - 1
		if trained(n.pending[last]) {
			n.ready(last)
		}
		n.pending = n.pending[:last]
	}
}

// finished reports whether the backward pass has failed, or has no trained
// parameter left.
func (n *network) finished() bool {
	return n.err != nil || n.first < 0 || len(n.pending) <= n.first
}

// enter makes l the running layer.
func (n *network) enter(l node) {
	n.running = l
	n.Layer = l.number
}

// fail keeps the first error.
func (n *network) fail(err error) {
	if n.err == nil && err != nil {
		n.err = named(n.running.name, err)
	}
}

func named(layer string, err error) error {
	if layer == "" {
		return err
	}
	return fmt.Errorf("gpu: layer %s: %w", layer, err)
}

// add adds work to the list.
func (n *network) add(queue func(t *cuda.Thread) error) {
	n.work = append(n.work, task{n.running.name, queue})
}

// launch adds a kernel; see kernels.Set.Launch.
func (n *network) launch(kernel string, threads int, args ...any) {
	n.add(func(t *cuda.Thread) error { return n.e.kernels.Launch(t, t.Compute(), kernel, threads, args...) })
}

// product is one of the products of matrices of a kernels.Set: NT, NN or TN.
type product func(s *kernels.Set, t *cuda.Thread, c, a, b uintptr, m, n, k int) error

// multiply adds a product of matrices.
func (n *network) multiply(f product, c, a, b uintptr, rows, cols, k int) {
	n.add(func(t *cuda.Thread) error { return f(n.e.kernels, t, c, a, b, rows, cols, k) })
}

// flush queues the list on the GPU.
func (n *network) flush() error {
	if n.err == nil && len(n.work) > 0 {
		n.err = n.e.Device.Do(n.queue)
	}
	n.work = n.work[:0]
	return n.err
}

// await queues the list and waits for the GPU. It reports whether that went
// well.
func (n *network) await() bool {
	if n.err == nil {
		n.err = n.e.await(n.Context, n.queue)
	}
	n.work = n.work[:0]
	return n.err == nil
}

func (n *network) queue(t *cuda.Thread) error {
	for _, w := range n.work {
		if err := w.queue(t); err != nil {
			return named(w.layer, err)
		}
	}
	return nil
}

// hold notes m before it grows, to free it with the network.
func (n *network) hold(m *pinned.Mem, bytes int) {
	if m.Len < bytes && !slices.Contains(n.held, m) {
		n.held = append(n.held, m)
	}
}

// memory returns the address of m, which it makes large enough.
func (n *network) memory(m *pinned.Mem, bytes int) uintptr {
	if 0 < m.Len && m.Len < bytes {
		n.flush() // work in the list may use the memory that Grow frees
	}
	if n.err == nil {
		n.hold(m, bytes)
		n.fail(n.e.Grow(m, bytes))
	}
	return m.Addr
}

// hostMemory returns the page-locked memory m, which it makes large enough, or
// nil after an error.
func (n *network) hostMemory(m *pinned.Mem, bytes int) []byte {
	if n.err == nil {
		n.hold(m, bytes)
		n.fail(n.e.GrowHost(m, bytes))
	}
	if n.err != nil {
		return nil
	}
	return m.Bytes[:bytes]
}

// matrix returns a matrix in m, with any content.
func (n *network) matrix(m *pinned.Mem, rows, cols int) matrix {
	return matrix{rows, cols, n.memory(m, 4*rows*cols)}
}

// column is a column of a batch in the GPU's memory.
type column struct {
	batch.Field
	addr uintptr
}

// columnOf returns a column of b. field is the field of the model that names it.
func columnOf(b *batch.Batch, name, field string) (column, error) {
	if err := columns.Require(b, name, field); err != nil {
		return column{}, fmt.Errorf("gpu: %w", err)
	}
	offset, f := b.Layout.Offset(name)
	return column{f, b.Addr + uintptr(offset)}, nil
}

// image returns the column c of b without its padding, for the first layer.
func (n *network) image(b *batch.Batch, c column) matrix {
	x := matrix{b.Rows(), c.Values(), c.addr}
	switch {
	case !columns.Numeric(c.Field):
		n.fail(fmt.Errorf("gpu: invalid image column %v: must have a fixed shape and an integer, float32 or float64 type",
			c.Field))
	case c.Type == batch.Uint8:
		n.booleans.BeforeScaling(b, c.Name)
		x = n.matrix(&n.pixels, x.rows, x.cols)
		n.launch("pixels", x.len(), x.addr, c.addr)
	case c.Type != batch.Float32:
		x = n.matrix(&n.pixels, x.rows, x.cols)
		n.convert(x, c)
	}
	return x
}

// convert sets x to the values of c. They go through the host, which waits for
// the GPU.
func (n *network) convert(x matrix, c column) {
	raw := n.hostMemory(&n.raw, x.len()*c.Type.Size())
	converted := n.hostMemory(&n.converted, 4*x.len())
	n.add(func(t *cuda.Thread) error { return t.CopyOut(t.Compute(), raw, c.addr) })
	if !n.await() {
		return
	}
	batch.Append(view[float32](converted)[:0], batch.Column{Field: c.Field, Rows: x.rows, Data: raw})
	n.add(func(t *cuda.Thread) error { return t.CopyIn(t.Compute(), x.addr, converted) })
}

// result is the outcome of a batch. All but the matrices comes to the host, until end is
// done.
type result struct {
	scores matrix
	dy     matrix // the gradient of the loss with respect to the scores
	end    *cuda.Event
	losses []float64
	best   []int32 // the class with the highest score of each row
	labels batch.Column
}

// judge adds the loss and its gradient, and queues everything. Without labels,
// the loss is 0.
func (n *network) judge(scores matrix, labels column, scale float64) (r result, err error) {
	rows, size, signed := scores.rows, labels.Type.Size(), 0
	if labels.Type <= batch.Int64 {
		signed = 1
	}
	r.scores = scores
	r.dy = n.matrix(&n.dy, rows, scores.cols)
	losses := n.memory(&n.losses, 12*rows)
	host := n.hostMemory(&n.answer, 24*rows)
	if n.err != nil {
		return r, n.flush()
	}
	r.losses, r.best = view[float64](host[:8*rows]), view[int32](host[8*rows:12*rows])
	r.labels = batch.Column{Field: labels.Field, Rows: rows, Data: host[16*rows:][:size*rows]}
	n.launch("cross_entropy", rows, losses, losses+uintptr(8*rows), r.dy.addr, scores.addr, labels.addr, size, signed, scale/float64(max(1, rows)), scores.cols)
	n.add(func(t *cuda.Thread) (err error) {
		if err = t.CopyOut(t.Compute(), host[:12*rows], losses); err != nil {
			return err
		}
		if err = t.CopyOut(t.Compute(), r.labels.Data, labels.addr); err != nil {
			return err
		}
		r.end, err = t.Record(t.Compute())
		return err
	})
	err = n.flush() // sets r.end
	return r, err
}
