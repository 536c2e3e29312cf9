package gpu

import (
	"slices"

	"github.com/shardfeed/shardfeed/pinned"
	"github.com/shardfeed/shardfeed/trainer/nn"
)

// sequential is layers that run one after the other: a whole net, an
// nn.Sequential, or a path of an nn.Residual.
type sequential struct {
	bare
	nodes []node
}

// node is a layer at its place in the net.
type node struct {
	layer
	name   string // for errors
	number int    // its Pass.Layer
	params int    // the number of its own parameters; 0 for a container
}

// builder makes the layers of a net for the GPU.
type builder struct {
	nested int // the number of layers inside others so far
}

// sequential returns the layers of net. It numbers them as package nn does, so
// that Dropout draws the same masks.
func (b *builder) sequential(net []nn.Layer, nested bool) (*sequential, error) {
	s := new(sequential)
	for number, l := range net {
		if nested {
			b.nested++
			number = -b.nested
		}
		on, name, err := b.onGPU(l)
		if err != nil {
			return nil, err
		}
		next := node{layer: on, name: name, number: number}
		_, container := l.(nn.Container)
		if !container {
			next.params = len(l.Params())
		}
		s.nodes = append(s.nodes, next)
	}
	return s, nil
}

func (s *sequential) forward(n *network, x matrix) matrix {
	defer n.enter(n.running)
	for _, l := range s.nodes {
		if n.err != nil {
			break
		}
		n.enter(l)
		x = l.forward(n, x)
	}
	return x
}

// backward also accumulates the layers' gradients. Its result is valid only if
// the pass goes on; see network.finished.
func (s *sequential) backward(n *network, dy matrix) matrix {
	defer n.enter(n.running)
	for _, l := range slices.Backward(s.nodes) {
		if n.finished() {
			break
		}
		n.enter(l)
		l.gradient(n, dy)
		n.report(l.params)
		if n.finished() {
			break
		}
		dy = l.backward(n, dy)
	}
	return dy
}

type residual struct {
	bare
	main, shortcut *sequential
	y, dx          pinned.Mem
}

func (b *builder) residual(l *nn.Residual) (*residual, error) {
	main, err := b.sequential(l.Main, true)
	if err != nil {
		return nil, err
	}
	shortcut, err := b.sequential(l.Shortcut, true)
	if err != nil {
		return nil, err
	}
	return &residual{main: main, shortcut: shortcut}, nil
}

func (l *residual) forward(n *network, x matrix) matrix {
	main := l.main.forward(n, x)
	shortcut := l.shortcut.forward(n, x)
	if !n.fits(main, shortcut.cols) {
		return x
	}
	return n.sum(&l.y, main, shortcut)
}

// backward starts with the shortcut, since its parameters are the last.
func (l *residual) backward(n *network, dy matrix) matrix {
	shortcut := l.shortcut.backward(n, dy)
	main := l.main.backward(n, dy)
	if n.finished() {
		return dy
	}
	return n.sum(&l.dx, main, shortcut)
}

// sum returns a + b, in m.
func (n *network) sum(m *pinned.Mem, a, b matrix) matrix {
	y := n.matrix(m, a.rows, a.cols)
	n.launch("add", y.len(), y.addr, a.addr, b.addr)
	return y
}
