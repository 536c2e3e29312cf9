package nn

import (
	"context"
	"errors"
	"math/rand/v2"
	"reflect"

	"github.com/shardfeed/shardfeed/trainer"
	"github.com/shardfeed/shardfeed/trainer/internal/modelstate"
	"github.com/shardfeed/shardfeed/trainer/nn/internal/gemm"
)

// Matrix is a row-major matrix. A row that is an image has its channels one
// after the other, each as Height lines of Width values.
type Matrix struct {
	Rows, Cols int
	Data       []float32 // Rows*Cols values
}

// Row returns row i. It shares memory with m.
func (m Matrix) Row(i int) []float32 { return m.Data[i*m.Cols : (i+1)*m.Cols : (i+1)*m.Cols] }

// Resize returns a matrix of another size. It reuses the memory of m if that is
// large enough. Its values are undefined.
func (m Matrix) Resize(rows, cols int) Matrix {
	return Matrix{rows, cols, gemm.Grow(m.Data, rows*cols)}
}

// Pass tells layers about the current run of a batch through the net. Each batch
// has a new Pass.
type Pass struct {
	Context context.Context // cancels communication with other ranks
	Train   bool            // whether this is a training pass; if not, layers must not change their state
	Layer   int             // index of the layer in the net; inside a Sequential or Residual -1, -2, … in the order of running
	Seed    uint64          // random seed of the run
	Epoch   int
	Samples []int // sample index of each row; nil means the rows are numbered from 0

	isRecomputing bool              // whether this pass repeats an inference pass to recover its activations
	numNested     int               // number of nested layers that have run so far
	trace         *trace            // validation state; nil if a custom model runs the pass
	masks         *modelstate.Masks // nil unless a DDP trains a model of this package
}

// Layer is a differentiable function with parameters. The matrices that its
// methods return are valid until the next call of the same method. A Layer is
// not safe for concurrent use. It stores its last input, so it can be used
// only once in a net. It may work in place: the models and containers of this
// package give it a copy of x and of dy.
//
// Batches may have no rows. Layers that communicate with other ranks do so for
// these batches as well.
type Layer interface {
	// Params returns the parameters in order of use. They stay the same
	// unless the program changes the layer.
	Params() []*trainer.Param
	// Init initializes the parameters, using r for random values.
	Init(r *rand.Rand)
	// Forward computes the output for x. The caller must not change x until
	// Backward has returned.
	Forward(p *Pass, x Matrix) (y Matrix, err error)
	// Gradient adds the gradient of the loss to the Grad of each trained
	// parameter. dy is the gradient with respect to the output of the last
	// Forward.
	Gradient(dy Matrix)
	// Backward returns the gradient with respect to the input of the last Forward.
	// It is called after Gradient, with the same dy, if another layer needs it.
	Backward(p *Pass, dy Matrix) (dx Matrix, err error)
}

// Container is a layer with layers inside it. It lets [SyncBatchNorm] and
// [Check] reach them.
//
// To write one, put each chain of inner layers into a [Sequential]. Then each
// method only calls the same method of the chains; see the example.
type Container interface {
	Layer
	// Layers returns the layers directly inside this one.
	Layers() []Layer
}

// walk calls f for each layer in net, recursing into containers. It stops at the first error, and returns an error if
// a layer is nil.
func walk(net []Layer, f func(Layer) error) error {
	for _, l := range net {
		if isNil(l) {
			return errors.New("nn: the network contains a nil layer")
		}
		if err := f(l); err != nil {
			return err
		}
		if err := walkChildren(l, f); err != nil {
			return err
		}
	}
	return nil
}

func walkChildren(l Layer, f func(Layer) error) error {
	switch l := l.(type) {
	case *Residual: // avoid Residual.Layers, which would allocate in every pass
		if err := walk(l.Main, f); err != nil {
			return err
		}
		return walk(l.Shortcut, f)
	case Container:
		return walk(l.Layers(), f)
	}
	return nil
}

// isNil reports whether l is nil, or is a nil pointer to a layer type that can store activations. Nil pointers to
// stateless layer types are accepted.
func isNil(l Layer) bool {
	v := reflect.ValueOf(l)
	return l == nil || v.Kind() == reflect.Pointer && v.IsNil() && canStoreActivations(v.Type().Elem())
}

// noParams provides no-op Params, Init and Gradient methods for layers that have no parameters.
type noParams struct{}

// Params returns nil.
func (noParams) Params() []*trainer.Param { return nil }

// Init does nothing.
func (noParams) Init(*rand.Rand) {}

// Gradient does nothing.
func (noParams) Gradient(Matrix) {}
