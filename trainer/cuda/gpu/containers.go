package gpu

import (
	"slices"

	"github.com/shardfeed/shardfeed/pinned"
	"github.com/shardfeed/shardfeed/trainer/nn"
)

// sequential runs a list of layers in order. It represents a whole network, an nn.Sequential, or one branch of an
// nn.Residual.
type sequential struct {
	noParams
	nodes []node
}

// node is a GPU layer together with its name and its position in the network.
type node struct {
	layer
	name      string // layer name for error messages
	number    int    // value of nn.Pass.Layer while the layer runs
	numParams int    // number of parameter tensors; 0 for a container of other layers
}

// builder converts layers from package nn to their GPU implementations.
type builder struct {
	numNested int // number of nested layers converted so far
}

// buildSequential converts the layers in net to GPU layers. nested indicates that they are inside a container. The
// layers are numbered as in package nn, so that Dropout generates the same masks as on the CPU.
func (b *builder) buildSequential(net []nn.Layer, nested bool) (*sequential, error) {
	s := new(sequential)
	for number, l := range net {
		if nested {
			b.numNested++
			number = -b.numNested
		}
		gpuLayer, name, err := b.buildLayer(l)
		if err != nil {
			return nil, err
		}
		next := node{layer: gpuLayer, name: name, number: number}
		_, container := l.(nn.Container)
		if !container {
			next.numParams = len(l.Params())
		}
		s.nodes = append(s.nodes, next)
	}
	return s, nil
}

func (s *sequential) forward(n *network, x matrix) matrix {
	defer n.setCurrentLayer(n.currentLayer)
	for _, l := range s.nodes {
		if n.err != nil {
			break
		}
		n.setCurrentLayer(l)
		x = l.forward(n, x)
	}
	return x
}

// backward accumulates the layers' parameter gradients and returns the gradient with respect to the input. It stops
// early once n.isBackwardDone is true, in which case the result is invalid.
func (s *sequential) backward(n *network, dy matrix) matrix {
	defer n.setCurrentLayer(n.currentLayer)
	for _, l := range slices.Backward(s.nodes) {
		if n.isBackwardDone() {
			break
		}
		n.setCurrentLayer(l)
		l.gradient(n, dy)
		n.reportGradients(l.numParams)
		if n.isBackwardDone() {
			break
		}
		dy = l.backward(n, dy)
	}
	return dy
}

type residual struct {
	noParams
	main, shortcut *sequential
	y, dx          pinned.Mem
}

func (b *builder) buildResidual(l *nn.Residual) (*residual, error) {
	main, err := b.buildSequential(l.Main, true)
	if err != nil {
		return nil, err
	}
	shortcut, err := b.buildSequential(l.Shortcut, true)
	if err != nil {
		return nil, err
	}
	return &residual{main: main, shortcut: shortcut}, nil
}

func (l *residual) forward(n *network, x matrix) matrix {
	main := l.main.forward(n, x)
	shortcut := l.shortcut.forward(n, x)
	if !n.checkWidth(main, shortcut.cols) {
		return x
	}
	return n.sum(&l.y, main, shortcut)
}

// backward propagates dy through both branches and returns the sum of their input gradients. The shortcut runs first,
// because gradients must be reported in reverse parameter order.
func (l *residual) backward(n *network, dy matrix) matrix {
	shortcut := l.shortcut.backward(n, dy)
	main := l.main.backward(n, dy)
	if n.isBackwardDone() {
		return dy
	}
	return n.sum(&l.dx, main, shortcut)
}

// sum schedules the element-wise addition a + b, and returns the result matrix, which is stored in buf.
func (n *network) sum(buf *pinned.Mem, a, b matrix) matrix {
	y := n.allocMatrix(buf, a.rows, a.cols)
	n.launch("add", y.len(), y.addr, a.addr, b.addr)
	return y
}
