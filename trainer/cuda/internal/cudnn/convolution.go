package cudnn

import (
	"cmp"
	"errors"
	"fmt"
	"unsafe"

	"github.com/shardfeed/shardfeed/trainer/internal/precision"
)

// Direction selects the tensor that a convolution computes from the other two.
type Direction int

// The directions.
const (
	Forward        Direction = iota // computes y
	BackwardData                    // computes the gradient of x, from w and the gradient of y
	BackwardFilter                  // computes the gradient of w, from x and the gradient of y
)

// Shape describes a convolution. The input x is [Rows][Height][Width][In], the weights w are [Out][Kernel][Kernel][In],
// and the output y also has its channels last.
type Shape struct{ Rows, Height, Width, In, Out, Kernel, Stride, Padding int }

// outputSide returns the height or width of y, given that of x.
func (s Shape) outputSide(input int) int { return (input+2*s.Padding-s.Kernel)/s.Stride + 1 }

// check returns an error if cuDNN cannot describe s with its 32-bit dimensions and strides.
func (s Shape) check() error {
	hasValidSizes := min(s.Rows, s.Height, s.Width, s.In, s.Out, s.Kernel, s.Stride) >= 1 && s.Padding >= 0
	if !hasValidSizes || s.Kernel > min(s.Height, s.Width)+2*s.Padding {
		return fmt.Errorf("cudnn: %w: the shape %+v has no output", ErrUnsupported, s)
	}
	count := func(n, h, w, c int) float64 { return float64(n) * float64(h) * float64(w) * float64(c) } // cannot overflow
	x, w := count(s.Rows, s.Height, s.Width, s.In), count(s.Out, s.Kernel, s.Kernel, s.In)
	if y := count(s.Rows, s.outputSide(s.Height), s.outputSide(s.Width), s.Out); max(x, w, y) >= 1<<31 {
		return fmt.Errorf("cudnn: %w: the shape %+v has a tensor of 2^31 values or more", ErrUnsupported, s)
	}
	return nil
}

const (
	dataFloat        = 0 // CUDNN_DATA_FLOAT
	dataBFloat16     = 9 // CUDNN_DATA_BFLOAT16
	channelsLast     = 1 // CUDNN_TENSOR_NHWC
	crossCorrelation = 1 // CUDNN_CROSS_CORRELATION
	deterministic    = 1 // CUDNN_DETERMINISTIC
	tensorOpMath     = 1 // CUDNN_TENSOR_OP_MATH
	float16Math      = 2 // CUDNN_TENSOR_OP_MATH_ALLOW_CONVERSION
	fmaMath          = 3 // CUDNN_FMA_MATH
)

// Convolution is one direction of a convolution, with a fixed shape, precision and algorithm.
type Convolution struct {
	Workspace int // the bytes of device memory that Queue needs; it may be 0, and may be larger for fewer rows

	h             *Handle
	direction     Direction
	x, w, y, conv uintptr // the descriptors; 0 after Close
	algorithm     uintptr
	one, zero     float32 // the scaling factors, which cuDNN takes by pointer
}

// Prepare chooses the algorithm for one direction of a convolution. All three tensors are bfloat16 if p is BFloat16,
// and float32 otherwise. If cuDNN has no suitable algorithm, the error wraps ErrUnsupported. The caller must close the
// result.
func (h *Handle) Prepare(s Shape, d Direction, p precision.Precision) (*Convolution, error) {
	return h.prepare(s, d, p, MaxWorkspace)
}

func (h *Handle) prepare(s Shape, d Direction, p precision.Precision, maxWorkspace uint64) (*Convolution, error) {
	if h.handle == 0 {
		return nil, errClosed
	}
	c := &Convolution{h: h, direction: d, one: 1}
	err := c.describe(s, p)
	if err == nil {
		err = c.chooseAlgorithm(s, p, maxWorkspace)
	}
	if err != nil {
		return nil, errors.Join(err, c.Close())
	}
	return c, nil
}

// errClosed prevents calls with a null handle, which crash cuDNN.
var errClosed = errors.New("cudnn: the handle or the convolution is closed")

// describe creates and sets the descriptors. The caller must close c, even if an error is returned.
func (c *Convolution) describe(s Shape, p precision.Precision) error {
	if err := s.check(); err != nil {
		return err
	}
	h := c.h
	if err := cmp.Or(
		h.call("cudnnCreateTensorDescriptor", uintptr(unsafe.Pointer(&c.x))),
		h.call("cudnnCreateFilterDescriptor", uintptr(unsafe.Pointer(&c.w))),
		h.call("cudnnCreateTensorDescriptor", uintptr(unsafe.Pointer(&c.y))),
		h.call("cudnnCreateConvolutionDescriptor", uintptr(unsafe.Pointer(&c.conv))),
	); err != nil {
		return err
	}
	var dataType, mathType uintptr = dataFloat, tensorOpMath
	switch p {
	case precision.Float32:
		mathType = fmaMath
	case precision.BFloat16:
		dataType = dataBFloat16
	}
	rows, in, out := uintptr(s.Rows), uintptr(s.In), uintptr(s.Out)
	kernel, stride, padding := uintptr(s.Kernel), uintptr(s.Stride), uintptr(s.Padding)
	const dilation = 1
	return cmp.Or(
		h.call("cudnnSetTensor4dDescriptor", c.x, channelsLast, dataType, rows, in, uintptr(s.Height), uintptr(s.Width)),
		h.call("cudnnSetFilter4dDescriptor", c.w, dataType, channelsLast, out, in, kernel, kernel),
		h.call("cudnnSetTensor4dDescriptor", c.y, channelsLast, dataType, rows, out, uintptr(s.outputSide(s.Height)), uintptr(s.outputSide(s.Width))),
		h.call("cudnnSetConvolution2dDescriptor", c.conv, padding, padding, stride, stride, dilation, dilation, crossCorrelation, dataFloat),
		h.call("cudnnSetConvolutionMathType", c.conv, mathType))
}

// candidate is a result of cuDNN's heuristics. It has the layout and field names of cudnnConvolutionFwdAlgoPerf_t,
// which the other directions share.
type candidate struct {
	algo, status          int32
	time                  float32
	memory                uint64
	determinism, mathType int32
	reserved              [3]int32
}

// chooseAlgorithm selects the first deterministic algorithm of the heuristics that needs at most maxWorkspace bytes.
func (c *Convolution) chooseAlgorithm(s Shape, p precision.Precision, maxWorkspace uint64) error {
	candidates, err := c.candidates()
	if err != nil {
		return err
	}
	for _, candidate := range candidates {
		isUsable := candidate.status == 0 && candidate.determinism == deterministic
		if !isUsable || candidate.mathType == float16Math {
			continue
		}
		// A result describes an algorithm with one math type. float32 keeps its own, because all others allow TF32.
		if p != precision.Float32 {
			if err := c.h.call("cudnnSetConvolutionMathType", c.conv, uintptr(candidate.mathType)); err != nil {
				return err
			}
		}
		c.algorithm = uintptr(candidate.algo)
		bytes, err := c.workspaceSize() // the heuristics only estimate it
		if errors.Is(err, ErrUnsupported) || bytes > maxWorkspace {
			continue
		}
		c.Workspace = int(bytes)
		return err
	}
	return fmt.Errorf("cudnn: %w: %s has no deterministic %s algorithm for the shape %+v with a workspace of at most %d bytes",
		ErrUnsupported, c.h.Name(), p, s, maxWorkspace)
}

// candidates returns the results of cuDNN's heuristics, fastest first.
func (c *Convolution) candidates() (_ []candidate, err error) {
	const limit = 32 // cuDNN has 8 algorithms, and may list each with several math types
	h, results, count := c.h, make([]candidate, limit), int32(0)
	switch c.direction {
	case Forward:
		err = h.call("cudnnGetConvolutionForwardAlgorithm_v7", h.handle, c.x, c.w, c.conv, c.y,
			limit, uintptr(unsafe.Pointer(&count)), uintptr(unsafe.Pointer(&results[0])))
	case BackwardData:
		err = h.call("cudnnGetConvolutionBackwardDataAlgorithm_v7", h.handle, c.w, c.y, c.conv, c.x,
			limit, uintptr(unsafe.Pointer(&count)), uintptr(unsafe.Pointer(&results[0])))
	case BackwardFilter:
		err = h.call("cudnnGetConvolutionBackwardFilterAlgorithm_v7", h.handle, c.x, c.y, c.conv, c.w,
			limit, uintptr(unsafe.Pointer(&count)), uintptr(unsafe.Pointer(&results[0])))
	}
	if err != nil {
		return nil, err
	}
	return results[:count], nil
}

func (c *Convolution) workspaceSize() (bytes uint64, err error) {
	switch h := c.h; c.direction {
	case Forward:
		err = h.call("cudnnGetConvolutionForwardWorkspaceSize", h.handle, c.x, c.w, c.conv, c.y, c.algorithm, uintptr(unsafe.Pointer(&bytes)))
	case BackwardData:
		err = h.call("cudnnGetConvolutionBackwardDataWorkspaceSize", h.handle, c.w, c.y, c.conv, c.x, c.algorithm, uintptr(unsafe.Pointer(&bytes)))
	case BackwardFilter:
		err = h.call("cudnnGetConvolutionBackwardFilterWorkspaceSize", h.handle, c.x, c.y, c.conv, c.w, c.algorithm, uintptr(unsafe.Pointer(&bytes)))
	}
	return bytes, err
}

// Queue queues the convolution on the compute stream, with one library call. It overwrites the tensor that the
// direction computes, and c.Workspace bytes at workspace. The arguments are device addresses, aligned to 16 bytes.
func (c *Convolution) Queue(x, w, y, workspace uintptr) error {
	h, bytes := c.h, uintptr(c.Workspace)
	if h.handle == 0 || c.conv == 0 {
		return errClosed
	}
	switch c.direction {
	case BackwardData:
		return h.call("cudnnConvolutionBackwardData", h.handle, uintptr(unsafe.Pointer(&c.one)), c.w, w, c.y, y,
			c.conv, c.algorithm, workspace, bytes, uintptr(unsafe.Pointer(&c.zero)), c.x, x)
	case BackwardFilter:
		return h.call("cudnnConvolutionBackwardFilter", h.handle, uintptr(unsafe.Pointer(&c.one)), c.x, x, c.y, y,
			c.conv, c.algorithm, workspace, bytes, uintptr(unsafe.Pointer(&c.zero)), c.w, w)
	default:
		return h.call("cudnnConvolutionForward", h.handle, uintptr(unsafe.Pointer(&c.one)), c.x, x, c.w, w,
			c.conv, c.algorithm, workspace, bytes, uintptr(unsafe.Pointer(&c.zero)), c.y, y)
	}
}

// Close destroys the descriptors. Work that is queued or captured is not affected. It can be retried after a failure.
func (c *Convolution) Close() error {
	return errors.Join(
		destroy(&c.conv, func() error { return c.h.call("cudnnDestroyConvolutionDescriptor", c.conv) }),
		destroy(&c.x, func() error { return c.h.call("cudnnDestroyTensorDescriptor", c.x) }),
		destroy(&c.w, func() error { return c.h.call("cudnnDestroyFilterDescriptor", c.w) }),
		destroy(&c.y, func() error { return c.h.call("cudnnDestroyTensorDescriptor", c.y) }))
}
