// Package plan compiles the layers of package nn to a list of GPU operations. It makes no calls to the GPU itself.
//
// A plan is for one number of rows. Its tensors have fixed places in one block of memory, the arena, and share that
// memory when their lifetimes don't overlap. So the operations are the same in every step, and can be replayed as CUDA
// graphs. The inputs that change, such as the batch, are tensors that the caller fills first.
package plan

// compile.go walks the layers. products.go compiles Linear and Conv2D, and fusion.go the layers that share a kernel.
// Each layer appends its forward operations at once, and leaves a function that appends its backward operations.
// tensor.go places the tensors.

import (
	"github.com/shardfeed/shardfeed/trainer/cuda/internal/cudnn"
	"github.com/shardfeed/shardfeed/trainer/nn"
)

// Config describes the pass that a plan computes.
type Config struct {
	Rows  int   // the number of rows, which is 0 on a rank that only takes part in the communication
	Shape []int // the shape of one input row
	Type  Type  // the type of the activations: Float32 or BFloat16
	Train bool  // whether the plan includes the backward pass
	// CrossEntropy includes the loss in the plan. Otherwise the host receives the outputs.
	CrossEntropy bool
	// Convolve returns cuDNN's implementation of a convolution, or nil to select the plain one.
	Convolve func(cudnn.Shape, cudnn.Direction) (*cudnn.Convolution, error)
}

// Plan is a compiled pass. The tensors that it doesn't need are nil.
type Plan struct {
	Segments []Segment
	Bytes    int // the size of the arena
	Columns  int // the number of outputs in a row

	// The caller fills these tensors before the first segment.
	Input    *Tensor
	Seeds    *Tensor   // two uint64 for each of Dropouts and each row
	Dropouts []Dropout // the layers that need seeds
	Scale    *Tensor   // a float64 that multiplies the gradient of the cross-entropy
	Results  *Tensor   // has the rows Losses, Predictions and Labels, of which the caller fills Labels

	// Without CrossEntropy, these tensors exchange dense float32 rows with the host.
	Output, OutputGradient *Tensor

	layers []nn.Layer // keeps the addresses in the plan's key from being reused
}

// The rows of Plan.Results. Each has one value for each row of the batch.
const (
	Losses      = iota // float64
	Predictions        // int64
	Labels             // int64
	numResults
)

// Dropout is a layer and its value of nn.Pass.Layer.
type Dropout struct {
	*nn.Dropout
	Number int
}

// Segment is a sequence of operations that need no host between them, followed by work for the host.
type Segment struct {
	Ops []Op

	Ready         []int     // the indices of the parameters whose gradients are now complete, last first
	Exchange      *Exchange // statistics that must now be summed over all ranks, or nil
	NeedsGradient bool      // whether the host must now compute Plan.OutputGradient from Plan.Output
}

// Exchange describes the statistics of a synchronized BatchNorm.
type Exchange struct {
	Layer  *nn.BatchNorm
	Area   int     // the number of values in a channel of one row; a rank without rows may not know it
	Totals *Tensor // float64 sums, followed by the number of values in a channel
}

// Op is one operation on the GPU.
type Op struct {
	Layer string // the name of the layer, for error messages
	// Action is a kernels.Launch, a kernels.Product with the arguments c, a and b, or a *cudnn.Convolution with the
	// arguments x, w, y and the workspace.
	Action any
	// Args are numbers, addresses outside the arena, and places in it: a *Tensor or a Place.
	Args []any
}

// Arguments returns o.Args, with addresses in place of tensors. arena is the address of the arena.
func (o Op) Arguments(arena uintptr) []any {
	args := make([]any, len(o.Args))
	for i, arg := range o.Args {
		args[i] = arg
		if place, ok := placeOf(arg); ok {
			args[i] = place.Addr(arena) + uintptr(place.Skip)
		}
	}
	return args
}
