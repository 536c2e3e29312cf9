// Package nn provides small neural networks on the CPU, for trainer.DDP to train. Most programs need a [Classifier]
// or a [Regressor], a net for it from [MLP], [CNN] or [ResNet18], and a [Score] for its evaluation. A net is a list
// of layers. Built-in layers include [Linear] and [ReLU]; to write a custom layer, implement [Layer]. For a custom
// loss function, use a [Model].
//
// Formulas, parameters and their names are those of PyTorch, so checkpoints can be exchanged. Layers process a whole
// batch at once, one example per row. Results are bitwise deterministic. Layers reuse their memory, and allocate
// almost nothing after the first step. Inference (prediction and evaluation) keeps only a few layers' outputs at a
// time, so they are recomputed if the program then calls a layer's Gradient or Backward.
//
// Matrix products use one of several libraries; see [SetBLAS].
package nn

import (
	"fmt"
	"slices"
)

// MLP returns a multi-layer perceptron: linear layers named fc1, fc2, …, with a
// ReLU between them. sizes are the number of inputs, of values between the
// layers, and of outputs. For example, MLP(784, 512, 10) classifies 28×28
// images into ten classes. MLP panics if there are fewer than two sizes, or one
// is below 1.
func MLP(sizes ...int) []Layer {
	if len(sizes) < 2 || slices.Min(sizes) < 1 {
		panic(fmt.Sprintf("nn: invalid MLP layer sizes %v: expected at least two sizes, all positive", sizes))
	}
	var net []Layer
	for i, in := range sizes[:len(sizes)-1] {
		if i > 0 {
			net = append(net, new(ReLU))
		}
		net = append(net, &Linear{Name: fmt.Sprintf("fc%d", i+1), In: in, Out: sizes[i+1]})
	}
	return net
}

// CNN returns a small convolutional network for images. It has two blocks of a 5×5
// convolution, pooling, BatchNorm and ReLU, followed by a linear layer. The layers
// are named conv1, bn1, conv2, bn2 and fc. On MNIST it reaches 99 % accuracy in
// three epochs.
//
// Pooling comes before BatchNorm, which then has only a quarter of the values
// to normalize. CNN panics if images are smaller than 16×16, or if there are no
// channels or classes.
func CNN(channels, height, width, classes int) []Layer {
	if min(channels, classes) < 1 || min(height, width) < 16 {
		panic(fmt.Sprintf("nn: invalid CNN arguments (%d channels, %d×%d pixels, %d classes): "+
			"at least 1 channel, 16×16 pixels and 1 class are required", channels, height, width, classes))
	}
	const conv1Channels, conv2Channels = 12, 32
	conv1 := &Conv2D{Name: "conv1", In: channels, Out: conv1Channels, Height: height, Width: width, Kernel: 5}
	h, w := conv1.Size()
	conv2 := &Conv2D{Name: "conv2", In: conv1Channels, Out: conv2Channels, Height: h / 2, Width: w / 2, Kernel: 5}
	h2, w2 := conv2.Size()
	return []Layer{
		conv1, &MaxPool2D{Height: h, Width: w, Size: 2}, &BatchNorm{Name: "bn1", Channels: conv1Channels}, new(ReLU),
		conv2, &MaxPool2D{Height: h2, Width: w2, Size: 2}, &BatchNorm{Name: "bn2", Channels: conv2Channels}, new(ReLU),
		&Linear{Name: "fc", In: conv2Channels * (h2 / 2) * (w2 / 2), Out: classes},
	}
}
