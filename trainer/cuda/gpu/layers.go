package gpu

import (
	"errors"
	"fmt"
	"reflect"

	"github.com/shardfeed/shardfeed/pinned"
	"github.com/shardfeed/shardfeed/pinned/cuda"
	"github.com/shardfeed/shardfeed/trainer"
	"github.com/shardfeed/shardfeed/trainer/cuda/internal/kernels"
	"github.com/shardfeed/shardfeed/trainer/nn"
)

// buildLayer returns the GPU implementation of l, and a name for it to use in error messages. The GPU layer shares
// its parameters with l.
func (b *builder) buildLayer(l nn.Layer) (gpuLayer layer, name string, err error) {
	if v := reflect.ValueOf(l); l == nil || v.Kind() == reflect.Pointer && v.IsNil() {
		return nil, "", errors.New("gpu: the network contains a nil layer")
	}
	switch l := l.(type) {
	case *nn.Linear:
		return &linear{Linear: l, affine: newAffine(l)}, l.Name, nil
	case *nn.Conv2D:
		return &conv{Conv2D: l, affine: newAffine(l)}, l.Name, nil
	case *nn.BatchNorm:
		return &batchNorm{BatchNorm: l}, l.Name, nil
	case *nn.ReLU:
		return new(relu), "ReLU", nil
	case *nn.MaxPool2D:
		return &maxPool{MaxPool2D: l}, "MaxPool2D", nil
	case *nn.GlobalAvgPool:
		return &globalAvgPool{GlobalAvgPool: l}, "GlobalAvgPool", nil
	case *nn.Dropout:
		return &dropout{Dropout: l}, "Dropout", nil
	case *nn.Sequential:
		gpuLayer, err = b.buildSequential(l.Net, true)
		return gpuLayer, "Sequential", err
	case *nn.Residual:
		gpuLayer, err = b.buildResidual(l)
		return gpuLayer, "Residual", err
	case nn.Container:
		// nn.SyncBatchNorm wraps certain layers in a container. Report the user's unsupported layer, not the wrapper.
		_, err = b.buildSequential(l.Layers(), true)
		if err != nil {
			return nil, "", err
		}
	}
	return nil, "", fmt.Errorf("gpu: layer type %T is not supported on a GPU; use only layers from package nn", l)
}

// checkWidth records an error if x is not empty and does not have cols columns, and reports whether the network is
// still error-free. This prevents out-of-bounds accesses in kernels when nn.Check cannot infer the shape.
func (n *network) checkWidth(x matrix, cols int) bool {
	if x.rows > 0 && x.cols != cols {
		n.fail(fmt.Errorf("expected %d input values per row, but got %d", cols, x.cols))
	}
	return n.err == nil
}

// affine holds the weight and bias of a linear or convolutional layer, and a scratch buffer for computing the bias
// gradient.
type affine struct {
	weight, bias *trainer.Param // bias may be nil
	partial      pinned.Mem
}

func newAffine(l nn.Layer) affine {
	params := l.Params()
	if len(params) == 1 {
		return affine{weight: params[0]}
	}
	return affine{weight: params[0], bias: params[1]}
}

// biasAddr returns the address of the bias, or 0 if there is none.
func (a *affine) biasAddr() uintptr {
	if a.bias == nil {
		return 0
	}
	return a.bias.Value.Addr()
}

// rowsPerSum is the number of rows that each thread of the column_sums kernel adds up.
const rowsPerSum = 256

// accumulateBiasGrad adds the column sums of dy to the bias gradient.
func (a *affine) accumulateBiasGrad(n *network, dy matrix) {
	if dy.rows == 0 || a.bias == nil || !isTrainable(a.bias) {
		return
	}
	sums := (dy.rows + rowsPerSum - 1) / rowsPerSum
	partial := n.deviceBuffer(&a.partial, 8*sums*dy.cols)
	n.schedule(func(t *cuda.Thread) error {
		return n.e.kernels.Launch2(t, t.Compute(), "column_sums", dy.cols, sums, partial, dy.addr, dy.rows, rowsPerSum)
	})
	n.launch("add_columns", dy.cols, a.bias.Grad.Addr(), partial, sums)
}

type linear struct {
	*nn.Linear
	affine
	x     matrix
	y, dx pinned.Mem
}

func (l *linear) forward(n *network, x matrix) matrix {
	if !n.checkWidth(x, l.In) {
		return x
	}
	l.x = x
	y := n.allocMatrix(&l.y, x.rows, l.Out)
	n.multiply((*kernels.Set).NT, y.addr, x.addr, l.weight.Value.Addr(), x.rows, l.Out, l.In)
	n.launch("add_bias", y.len(), y.addr, l.bias.Value.Addr(), l.Out)
	return y
}

func (l *linear) gradient(n *network, dy matrix) {
	if isTrainable(l.weight) && dy.rows > 0 {
		n.multiply((*kernels.Set).TN, l.weight.Grad.Addr(), dy.addr, l.x.addr, l.Out, l.In, dy.rows)
	}
	l.accumulateBiasGrad(n, dy)
}

func (l *linear) backward(n *network, dy matrix) matrix {
	dx := n.allocMatrix(&l.dx, dy.rows, l.In)
	n.multiply((*kernels.Set).NN, dx.addr, dy.addr, l.weight.Value.Addr(), dy.rows, l.In, l.Out)
	return dx
}

// conv implements nn.Conv2D as a matrix multiplication (im2col). The input is unfolded into a patch matrix with one
// row per filter position, which is then multiplied by the weights. Images are processed in groups to keep the patch
// matrix small.
type conv struct {
	*nn.Conv2D
	affine
	x     matrix
	y, dx pinned.Mem
}

// maxPatchValues limits the im2col patch matrix to 64 MiB of float32 values. The limit is exceeded only if a single
// image needs more.
const maxPatchValues = 16 << 20

func (l *conv) stride() int    { return max(l.Stride, 1) }
func (l *conv) patchSize() int { return l.In * l.Kernel * l.Kernel }
func (l *conv) area() int      { h, w := l.Size(); return h * w }

// forEachImageGroup splits a batch of numImages images into groups whose im2col patches fit in maxPatchValues. For
// each group, it calls f with the index of the first image and scratch matrices for the patches and the outputs.
func (l *conv) forEachImageGroup(n *network, numImages int, f func(start int, patches, outputs matrix)) {
	area := l.area()
	groupSize := min(numImages, max(1, maxPatchValues/(area*l.patchSize())))
	patches := n.allocMatrix(&n.convPatches, groupSize*area, l.patchSize())
	outputs := n.allocMatrix(&n.convOutputs, groupSize*area, l.Out)
	for start := 0; start < numImages; start += groupSize {
		patches.rows = min(groupSize, numImages-start) * area
		outputs.rows = patches.rows
		f(start, patches, outputs)
	}
}

func (l *conv) unfold(n *network, patches matrix, from int) {
	h, w := l.Size()
	n.launch("unfold", patches.len(), patches.addr, l.x.row(from), l.In, l.Height, l.Width, l.Kernel, l.stride(), l.Padding, h, w)
}

func (l *conv) forward(n *network, x matrix) matrix {
	if !n.checkWidth(x, l.In*l.Height*l.Width) {
		return x
	}
	l.x = x
	y := n.allocMatrix(&l.y, x.rows, l.Out*l.area())
	l.forEachImageGroup(n, x.rows, func(from int, patches, outputs matrix) {
		l.unfold(n, patches, from)
		n.multiply((*kernels.Set).NT, outputs.addr, patches.addr, l.weight.Value.Addr(), patches.rows, l.Out, l.patchSize())
		n.launch("to_planes", outputs.len(), y.row(from), outputs.addr, l.biasAddr(), l.Out, l.area())
	})
	return y
}

func (l *conv) gradient(n *network, dy matrix) {
	l.forEachImageGroup(n, dy.rows, func(from int, patches, outputs matrix) {
		n.launch("to_lines", outputs.len(), outputs.addr, dy.row(from), l.Out, l.area())
		if isTrainable(l.weight) {
			l.unfold(n, patches, from)
			n.multiply((*kernels.Set).TN, l.weight.Grad.Addr(), outputs.addr, patches.addr, l.Out, l.patchSize(), patches.rows)
		}
		l.accumulateBiasGrad(n, outputs)
	})
}

func (l *conv) backward(n *network, dy matrix) matrix {
	dx := n.allocMatrix(&l.dx, dy.rows, l.In*l.Height*l.Width)
	h, w := l.Size()
	l.forEachImageGroup(n, dy.rows, func(from int, patches, outputs matrix) {
		n.launch("to_lines", outputs.len(), outputs.addr, dy.row(from), l.Out, l.area())
		n.multiply((*kernels.Set).NN, patches.addr, outputs.addr, l.weight.Value.Addr(), patches.rows, l.patchSize(), l.Out)
		n.launch("fold", patches.rows/l.area()*dx.cols, dx.row(from), patches.addr, l.In, l.Height, l.Width, l.Kernel, l.stride(), l.Padding, h, w)
	})
	return dx
}

// noParams provides a no-op gradient method. It is embedded in containers and in layers without parameters.
type noParams struct{}

func (noParams) gradient(*network, matrix) {}

type relu struct {
	noParams
	y, dx pinned.Mem
}

func (l *relu) forward(n *network, x matrix) matrix {
	y := n.allocMatrix(&l.y, x.rows, x.cols)
	n.launch("relu", x.len(), y.addr, x.addr)
	return y
}

func (l *relu) backward(n *network, dy matrix) matrix {
	dx := n.allocMatrix(&l.dx, dy.rows, dy.cols)
	n.launch("relu_back", dy.len(), dx.addr, dy.addr, l.y.Addr)
	return dx
}

// dropout is the GPU implementation of nn.Dropout. Its masks are generated on the host, by the same code as for CPU
// training, and copied to the GPU.
type dropout struct {
	noParams
	*nn.Dropout
	host        pinned.Mem // page-locked buffer in which the mask is generated
	mask, y, dx pinned.Mem
}

func (l *dropout) forward(n *network, x matrix) matrix {
	if !n.Train {
		return x
	}
	host, mask, y := n.hostBuffer(&l.host, 4*x.len()), n.deviceBuffer(&l.mask, 4*x.len()), n.allocMatrix(&l.y, x.rows, x.cols)
	if n.err != nil {
		return x
	}
	// It is safe to overwrite host: the previous mask was copied before the previous batch's loss became available.
	values := view[float32](host)
	pass := n.Pass
	pass.Seed, pass.Samples = n.masks.Source(n.Seed, n.Samples)
	for row := range x.rows {
		l.Mask(&pass, row, values[row*x.cols:(row+1)*x.cols])
	}
	n.schedule(func(t *cuda.Thread) error { return t.CopyIn(t.Compute(), mask, host) })
	n.launch("multiply", x.len(), y.addr, x.addr, mask)
	return y
}

func (l *dropout) backward(n *network, dy matrix) matrix {
	dx := n.allocMatrix(&l.dx, dy.rows, dy.cols)
	n.launch("multiply", dy.len(), dx.addr, dy.addr, l.mask.Addr)
	return dx
}
