package gpu

import (
	"cmp"

	"github.com/shardfeed/shardfeed/pinned"
	"github.com/shardfeed/shardfeed/trainer/nn"
)

type maxPool struct {
	noParams
	*nn.MaxPool2D
	x            matrix
	y, dx, index pinned.Mem
}

func (l *maxPool) stride() int { return cmp.Or(l.Stride, l.Size) }

func (l *maxPool) forward(n *network, x matrix) matrix {
	l.x = x
	h, w := l.OutputSize()
	channels := x.cols / (l.Height * l.Width)
	y := n.allocMatrix(&l.y, x.rows, channels*h*w)
	index := n.deviceBuffer(&l.index, 4*y.len())
	n.launch("max_pool", y.len(), y.addr, index, x.addr, l.Height, l.Width, l.Size, l.stride(), l.Padding, h, w)
	return y
}

func (l *maxPool) backward(n *network, dy matrix) matrix {
	h, w := l.OutputSize()
	dx := n.allocMatrix(&l.dx, l.x.rows, l.x.cols)
	n.launch("max_pool_back", dx.len(), dx.addr, dy.addr, l.index.Addr, l.Height, l.Width, l.Size, l.stride(), l.Padding, h, w)
	return dx
}

type globalAvgPool struct {
	noParams
	*nn.GlobalAvgPool
	y, dx pinned.Mem
}

func (l *globalAvgPool) area() int { return l.Height * l.Width }

func (l *globalAvgPool) forward(n *network, x matrix) matrix {
	y := n.allocMatrix(&l.y, x.rows, x.cols/l.area())
	n.launch("average_pool", y.len(), y.addr, x.addr, l.area())
	return y
}

func (l *globalAvgPool) backward(n *network, dy matrix) matrix {
	dx := n.allocMatrix(&l.dx, dy.rows, dy.cols*l.area())
	n.launch("average_pool_back", dx.len(), dx.addr, dy.addr, l.area())
	return dx
}
