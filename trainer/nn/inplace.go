package nn

// copies gives layers from other packages their own copy of x or dy, so that they
// may work in place. The original is still needed: it may be the batch itself,
// the output that a ReLU remembers, or the input of both paths of a Residual.
// Layers of this package change neither, and get no copy.
type copies []Matrix // by index of the layer

// of returns m as layer i of net may get it.
func (c *copies) of(net []Layer, i int, m Matrix) Matrix {
	if isOurs(net[i]) {
		return m
	}
	for len(*c) <= i {
		*c = append(*c, Matrix{})
	}
	m.Data = append((*c)[i].Data[:0], m.Data...)
	(*c)[i] = m
	return m
}

// forward calls Forward of layer i of net.
func (c *copies) forward(p *Pass, net []Layer, i int, x Matrix) (Matrix, error) {
	before := p.lend(isOurs(net[i]))
	defer p.lend(before)
	if !isOurs(net[i]) {
		in := p.shapeOf(x)
		x = c.of(net, i, x)
		p.note(x, in.reshapable())
	}
	return net[i].Forward(p, x)
}

// isOurs reports whether l is a layer of this package. One that embeds such a
// layer is not.
func isOurs(l Layer) bool {
	switch l.(type) {
	case *Linear, *Conv2D, *BatchNorm, *ReLU, *Dropout, *MaxPool2D, *GlobalAvgPool, *Sequential, *Residual:
		return true
	}
	return false
}
