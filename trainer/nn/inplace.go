package nn

// inputCopies holds a private copy of the x or dy argument for each custom layer, so that the layer may modify it in
// place. The original must stay intact, because it may be the batch itself, a ReLU's saved output, or the input to
// both paths of a Residual. Built-in layers modify only what Pass.allowOverwrite permits, and need no copy.
type inputCopies []Matrix // indexed by layer

// copyIfCustom returns the matrix to pass to net[i]: m itself for a built-in layer, or a copy of m for a custom
// layer.
func (c *inputCopies) copyIfCustom(net []Layer, i int, m Matrix) Matrix {
	if isBuiltin(net[i]) {
		return m
	}
	for len(*c) <= i {
		*c = append(*c, Matrix{})
	}
	m.Data = append((*c)[i].Data[:0], m.Data...)
	(*c)[i] = m
	return m
}

// forward calls net[i].Forward. A custom layer receives a copy of x, and runs with output buffer pooling disabled.
func (c *inputCopies) forward(p *Pass, net []Layer, i int, x Matrix) (Matrix, error) {
	wasPooling := p.setPooling(isBuiltin(net[i]))
	defer p.setPooling(wasPooling)
	if !isBuiltin(net[i]) {
		in := p.shapeOf(x)
		x = c.copyIfCustom(net, i, x)
		p.recordShape(x, in.forCustomLayer())
	}
	return net[i].Forward(p, x)
}

// isBuiltin reports whether l is one of this package's standard layer types. It is false for a custom type that
// embeds one of them.
func isBuiltin(l Layer) bool {
	switch l.(type) {
	case *Linear, *Conv2D, *BatchNorm, *ReLU, *Dropout, *MaxPool2D, *GlobalAvgPool, *Sequential, *Residual:
		return true
	}
	return false
}
